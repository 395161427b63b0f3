package store_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// submitTo submits jobs to a group.
func (k *taskStore) submitTo(key string, mode jobs.GroupMode, ids ...byte) {
	k.t.Helper()
	for _, id := range ids {
		k.submitOrder(jobs.TaskSpec{ID: jobs.ID{id}, Retries: 1, Group: jobs.Group{Key: key, Mode: mode}})
	}
}

// leaseOnly leases the only ready job, which must be id, and returns its ticket.
func (k *taskStore) leaseOnly(id byte) string {
	k.t.Helper()
	l := k.lease("w")
	if l == nil || l.Job.ID[0] != id {
		k.t.Fatalf("leased %+v, want job %d", l, id)
	}
	if l := k.lease("w"); l != nil {
		k.t.Fatalf("job %d was leased beside job %d", l.Job.ID[0], id)
	}
	return l.Ticket
}

func (k *taskStore) report(r jobs.TaskReport) {
	k.t.Helper()
	if _, err := storetest.Report(k.t.Context(), k.Store, r); err != nil {
		k.t.Fatal(err)
	}
}

func (k *taskStore) finish(ticket string) {
	k.t.Helper()
	k.report(jobs.TaskReport{Ticket: ticket, Output: jobs.Delivered(jobs.EmptyContent)})
}

// runJobs leases and completes up to n jobs one by one, and returns their IDs.
func (k *taskStore) runJobs(n int) (ids []byte) {
	k.t.Helper()
	for range n {
		l := k.lease("w")
		if l == nil {
			break
		}
		k.finish(l.Ticket)
		ids = append(ids, l.Job.ID[0])
	}
	return ids
}

func (k *taskStore) wantRuns(want ...byte) {
	k.t.Helper()
	if got := k.runJobs(len(want) + 1); !slices.Equal(got, want) {
		k.t.Fatalf("ran jobs %v, want %v", got, want)
	}
}

func (k *taskStore) wantBlocker(key string, want store.Blocker) {
	k.t.Helper()
	if got, err := k.TaskTable.Blocker(k.t.Context(), "", key); err != nil || got != want {
		k.t.Errorf("Blocker(%q) = %+v, %v, want %+v", key, got, err, want)
	}
}

func TestGroup_runsInOrderAndARetryDelayKeepsIt(t *testing.T) {
	k := newTaskStore(t)
	k.submitTo("g", jobs.Ordered, 3, 2, 1)
	if c := k.Kind("copy"); c.Queued != 3 || c.Delayed != 2 || c.Held != 2 {
		t.Errorf("counts: %+v", c)
	}
	var held []byte
	err := k.TaskTable.FirstHeld(t.Context(), "copy", "", 5, func(id jobs.ID, _ *jobs.Task) { held = append(held, id[0]) })
	if err != nil || !slices.Equal(held, []byte{2, 1}) {
		t.Errorf("FirstHeld visited %v, %v", held, err)
	}
	got, err := k.TaskTable.ReadyAttempts(t.Context(), []jobs.ID{{3}, {2}, {9}})
	want := map[replica.Claim]bool{{ID: jobs.ID{3}, Attempt: 1}: true}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("ReadyAttempts() = %v, %v, want %v", got, err, want)
	}

	k.report(jobs.TaskReport{Ticket: k.leaseOnly(3), Error: "once"})
	k.restart()
	k.wantBlocker("g", store.Blocker{Job: jobs.ID{3}})
	k.wantRuns()
	k.advance(time.Second)
	k.report(jobs.TaskReport{Ticket: k.leaseOnly(3), Error: "twice"})
	k.wantRuns(2, 1)
}

func TestGroups_takeTurnsWithEachOtherAndWithOtherJobs(t *testing.T) {
	k := newTaskStore(t)
	k.submitTo("a", jobs.Ordered, 10, 11, 12, 13)
	k.submitTo("b", jobs.Ordered, 20, 21, 22)
	k.submitTo("", jobs.Ordered, 1)
	if got := k.runJobs(4); !slices.Equal(got, []byte{10, 20, 1, 11}) {
		t.Fatalf("ran jobs %v", got)
	}
	k.restart()
	k.submitTo("c", jobs.Ordered, 30)
	k.submitTo("", jobs.Ordered, 2)
	if n, err := k.TaskTable.AheadOfTask(t.Context(), k.job(jobs.ID{12}), "", 100); err != nil || n != 1 {
		t.Errorf("AheadOfTask() = %d, %v, want 1", n, err)
	}
	k.wantRuns(21, 12, 30, 2, 22, 13)
}

func TestUnique_replacesTheWaitingJobButNotTheReadyOne(t *testing.T) {
	k := newTaskStore(t)
	k.submitTo("g", jobs.Unique, 1, 2, 3, 4)
	k.wantRuns(1, 4)
	task, _, err := k.TaskTable.Task(t.Context(), jobs.ID{2})
	if rank := k.job(jobs.ID{2}).Rank; err != nil || !task.Replaced || rank != jobs.Cancelled {
		t.Errorf("job 2 is %v, replaced: %v, %v", rank, task.Replaced, err)
	}
}

func TestUnique_withADelayDebouncesUntilTheJobIsDue(t *testing.T) {
	k := newTaskStore(t)
	for i, pause := range []time.Duration{0, 20 * time.Second, 20 * time.Second, 30 * time.Second} {
		k.now = k.now.Add(pause) // the node has not yet ended any delay
		k.submitOrder(jobs.TaskSpec{ID: jobs.ID{byte(i + 1)}, RunAt: k.now.Add(30 * time.Second), Group: jobs.Group{Key: "g", Mode: jobs.Unique}})
	}
	k.advance(0)
	k.wantRuns(3)
	k.advance(30 * time.Second)
	k.wantRuns(4)
}

func TestUnique_isReplacedOnlyByAnAcceptedSuccessor(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		k := newTaskStore(t)
		var replicated jobs.LSeq
		k.mayReplace = func(s store.Successor) bool { return s.LSeq <= replicated }
		k.restart()
		replaceUpTo := func(l jobs.LSeq, want ...string) {
			t.Helper()
			replicated = l
			if restarts {
				k.restart()
			}
			if err := k.TaskTable.ReplaceDeferred(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got, _ := k.ended(""); !slices.Equal(got, want) {
				t.Errorf("restarts %v: ended jobs %q, want %q", restarts, got, want)
			}
		}
		k.submitTo("g", jobs.Unique, 1, 2, 3)
		third := k.Head()
		k.submitTo("g", jobs.Unique, 4)
		replaceUpTo(0)
		replaceUpTo(third, "2 cancelled")
		replaceUpTo(k.Head(), "2 cancelled", "3 cancelled")
		k.wantRuns(1, 4)
	}
}

func TestEarlierJobs_namesLeasedParallelAndEarlierJobs(t *testing.T) {
	k := newTaskStore(t)
	k.submitTo("g", jobs.Ordered, 1, 2, 3, 4)
	k.leaseOnly(1)
	k.submitTo("g", jobs.Parallel, 5)
	k.submitTo("other", jobs.Parallel, 6)
	tasks, err := k.TaskTable.Tasks(t.Context(), []jobs.ID{{1}, {3}})
	if err != nil {
		t.Fatal(err)
	}
	leased, parallel := replica.EarlierJob{ID: jobs.ID{1}, IsLeased: true}, replica.EarlierJob{ID: jobs.ID{5}}
	for id, want := range map[jobs.ID][]replica.EarlierJob{
		{1}: {leased, parallel},
		{3}: {leased, parallel, {ID: jobs.ID{2}}},
	} {
		got, err := k.TaskTable.EarlierJobs(t.Context(), &replica.OrderQuestion{ID: id, Group: tasks[id].Group})
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("before job %d: %+v, %v, want %+v", id[0], got, err, want)
		}
	}
}

func TestParallel_lastStepWaitsForMembersThatMembersAdd(t *testing.T) {
	k := newTaskStore(t)
	k.submitTo("g", jobs.Parallel, 1, 2)
	k.submitTo("g", jobs.Ordered, 9)
	k.wantBlocker("g", store.Blocker{Parallel: 2, Job: jobs.ID{1}})
	first, second := k.lease("w"), k.lease("w")
	k.finish(first.Ticket)
	k.submitTo("g", jobs.Parallel, 3)
	k.finish(second.Ticket)
	k.wantRuns(3, 9)
}

func TestGroup_expiredLeaseOfAHeldJobIsNotRevivedButDeliversItsOutput(t *testing.T) {
	k := newTaskStore(t)
	k.submitOrder(jobs.TaskSpec{ID: jobs.ID{1}, RunAt: k.now.Add(5 * time.Second), Group: jobs.Group{Key: "g"}})
	k.submitTo("g", jobs.Ordered, 2)
	expired := k.leaseOnly(2)
	k.advance(time.Minute)
	if _, err := k.Leases.RenewTask(t.Context(), expired, time.Minute, -1); jobs.CodeOf(err) != jobs.CodeLeaseEnded {
		t.Errorf("RenewTask() = %v, want lease_ended", err)
	}
	k.finish(expired)
	if task, _, err := k.TaskTable.Task(t.Context(), jobs.ID{2}); err != nil || len(task.Tries) != 1 || task.Tries[0].Lost || task.Tries[0].Worker != "w" {
		t.Errorf("attempts of job 2: %+v, %v", task.Tries, err)
	}
	k.wantRuns(1)
}

func TestGroup_jobIsNotLeasedByIDOrOnSubmission(t *testing.T) {
	k := newTaskStore(t)
	k.submitTo("g", jobs.Ordered, 1)
	if _, err := k.Leases.LeaseJob(t.Context(), jobs.ID{1}, "w", time.Minute); jobs.CodeOf(err) != jobs.CodeInvalid {
		t.Errorf("LeaseJob() = %v, want invalid", err)
	}
	again := jobs.TaskSpec{ID: jobs.ID{1}, Action: jobs.Action{Kind: "copy"}, Worker: "w", TTL: time.Minute}
	if out, err := k.TaskTable.Submit(t.Context(), []jobs.TaskSpec{again}); err != nil || out[0].Ticket != "" {
		t.Errorf("a repeated submission: %+v, %v, want no lease", out, err)
	}
	again.Group.Key = "g"
	if _, err := k.TaskTable.Submit(t.Context(), []jobs.TaskSpec{again}); jobs.CodeOf(err) != jobs.CodeInvalid {
		t.Errorf("a submission with a group and a lease: %v, want invalid", err)
	}
}

func TestRecount_unblocksGroupsThatAnotherProgramHasDamaged(t *testing.T) {
	t.Parallel()
	for damage, want := range map[string][]byte{
		"DELETE FROM jobs WHERE n = 1":    {2, 3},
		"DELETE FROM tasks WHERE n = 1":   {2, 3},
		"DELETE FROM tasks WHERE n = 2":   {1, 3},
		"DELETE FROM members WHERE n = 2": {1, 2, 3},
		"DELETE FROM members":             {1, 2, 3},
		"UPDATE kinds SET held = 7":       {1, 2, 3},
	} {
		t.Run(damage, func(t *testing.T) {
			k := newTaskStore(t)
			k.submitTo("g", jobs.Ordered, 1, 2, 3)
			mustClose(t, k.Store)
			execSQL(t, k.dir, damage)
			k.open()
			if err := k.Replica.Recount(t.Context()); err != nil {
				t.Fatal(err)
			}
			if held := k.Kind("copy").Held; held != int64(len(want)-1) {
				t.Errorf("%d jobs are held, want %d", held, len(want)-1)
			}
			k.wantRuns(want...)
		})
	}
}

func TestMigration_earlierJobsKeepTheirOrderAheadOfGroups(t *testing.T) {
	k := openSchema7(t)
	k.submitTo("g", jobs.Ordered, 21, 20)
	k.wantRuns(6, 7, 8, 21, 20)
	var verdict string
	if err := peek(t, k.dir).QueryRow("PRAGMA integrity_check").Scan(&verdict); err != nil || verdict != "ok" {
		t.Errorf("integrity_check: %s, %v", verdict, err)
	}
}
