package store_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/storetest"
)

func (k *taskStore) submitOrder(o jobs.Order) {
	k.t.Helper()
	o.Action.Kind = "copy"
	if _, err := k.Submit(k.t.Context(), []jobs.Order{o}); err != nil {
		k.t.Fatal(err)
	}
}

// advance moves the clock and ends what is due.
func (k *taskStore) advance(d time.Duration) {
	k.t.Helper()
	k.now = k.now.Add(d)
	if err := k.expire(); err != nil {
		k.t.Fatal(err)
	}
}

func (k *taskStore) restart() {
	k.t.Helper()
	mustClose(k.t, k.Store)
	k.open()
}

// ended returns the IDs and states in the feed after a cursor, and the next cursor.
func (k *taskStore) ended(after string) (ends []string, cursor string) {
	k.t.Helper()
	rows, page, err := k.EndedAfter(k.t.Context(), jobs.ResultsQuery{After: after, Limit: 100})
	if err != nil {
		k.t.Fatal(err)
	}
	for _, r := range rows {
		ends = append(ends, fmt.Sprint(r.Job.ID[0], " ", r.Job.Rank))
	}
	return ends, page.Cursor
}

func TestScheduledJob_waitsAcrossARestartAndThenCountsAsNew(t *testing.T) {
	k := newTaskStore(t)
	start := k.now.Add(300 * 24 * time.Hour)
	k.submitOrder(jobs.Order{ID: jobs.ID{1}, RunAt: start, Worker: "submitter", TTL: time.Minute})
	k.restart()
	k.advance(start.Sub(k.now) - time.Second)
	byID, err := k.LeaseJob(t.Context(), jobs.ID{1}, "w", time.Minute)
	if err != nil || byID.Ticket != "" || k.lease("w") != nil {
		t.Fatalf("the job was leased before its start (%v)", err)
	}
	if c := k.Kinds()[0]; c.Queued != 1 || c.Delayed != 1 || c.Scheduled != 1 || !k.HasSchedules() {
		t.Errorf("counts before the start: %+v; HasSchedules: %v", c, k.HasSchedules())
	}
	k.advance(time.Second)
	if since, err := k.OldestTask(t.Context(), "copy"); err != nil || !since.Equal(start) {
		t.Errorf("OldestTask = %v, %v, want %v", since, err, start)
	}
	if k.Kinds()[0].Delayed != 0 || k.lease("w") == nil {
		t.Errorf("the job is not ready at its start: %+v", k.Kinds())
	}
}

func TestScheduledJob_inThePastRunsNowAndNeedsNoNewPeer(t *testing.T) {
	k := newTaskStore(t)
	k.submitOrder(jobs.Order{ID: jobs.ID{1}, RunAt: time.Date(1900, 1, 1, 0, 0, 0, 0, time.UTC)})
	if k.lease("w") == nil || k.HasSchedules() {
		t.Errorf("not leased, or HasSchedules is %v", k.HasSchedules())
	}
}

func TestEnforcedTimeout_failsTheAttempt(t *testing.T) {
	for _, how := range []string{"renewal", "silence"} {
		t.Run(how, func(t *testing.T) {
			k := newTaskStore(t)
			k.submitOrder(jobs.Order{ID: jobs.ID{1}, Needs: jobs.Needs{Timeout: 10 * time.Second}})
			q := jobs.LeaseQuery{Kind: "copy", Worker: "w", TTL: time.Hour, EnforceTimeout: true}
			l, err := k.LeaseTask(t.Context(), q, func(jobs.ID, *jobs.Task) bool { return false })
			if err != nil {
				t.Fatal(err)
			}
			k.advance(9 * time.Second)
			if _, err := k.RenewTask(t.Context(), l.Ticket, time.Hour, -1); err != nil {
				t.Fatal(err)
			}
			k.restart()
			k.advance(time.Second)
			if how == "silence" {
				k.advance(2 * time.Second)
			} else if _, err := k.RenewTask(t.Context(), l.Ticket, time.Hour, -1); jobs.CodeOf(err) != jobs.CodeLeaseEnded {
				t.Errorf("a renewal at the timeout: %v", err)
			}
			if j := k.job(jobs.ID{1}); j.Rank != jobs.Failed || !strings.Contains(j.Err, "timed out after 10s") {
				t.Errorf("the job is %v: %q", j.Rank, j.Err)
			}
		})
	}
}

// openSchema7 opens program jobs as the release with schema 7 stored them: 1 completed, 2 failed,
// 3 cancelled, 4 waiting for a retry, 5 leased, and 6 to 8 ready.
func openSchema7(t *testing.T) *taskStore {
	text, err := os.ReadFile("testdata/v7_programs.sql")
	if err != nil {
		t.Fatal(err)
	}
	k := &taskStore{t: t, now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), dir: t.TempDir()}
	db := poke(t, k.dir)
	if _, err := db.Exec(string(text)); err != nil {
		t.Fatal(err)
	}
	mustClose(t, db)
	k.open()
	return k
}

func TestMigration_feedHasEarlierFailuresAndEachLaterEnd(t *testing.T) {
	k := openSchema7(t)
	ends, cursor := k.ended("")
	if want := []string{"1 completed", "2 failed", "3 cancelled"}; !slices.Equal(ends, want) {
		t.Errorf("the feed has %q, want %q", ends, want)
	}
	if c := k.Kinds()[0]; c.Delayed != 1 || c.Scheduled != 0 {
		t.Errorf("counts: %+v", c)
	}
	k.restart()
	if _, err := storetest.Report(t.Context(), k.Store, jobs.TaskReport{Ticket: k.lease("w").Ticket, Error: "no", Final: true}); err != nil {
		t.Fatal(err)
	}
	if ends, _ := k.ended(cursor); !slices.Equal(ends, []string{"6 failed"}) {
		t.Errorf("after the cursor, the feed has %q", ends)
	}
	results, err := k.Results(t.Context(), jobs.ResultsQuery{Kind: "copy", Limit: 10})
	if err != nil || len(results.Results) != 1 {
		t.Errorf("results: %+v, %v, want only the completed job", results, err)
	}
	for _, q := range []jobs.ListQuery{{}, {Owner: "ann"}, {Filter: &jobs.Filter{}}} {
		q.State, q.Limit = jobs.StateCompleted, 10
		if page, _, _, err := k.List(t.Context(), "a", q); err != nil || len(page) != 1 {
			t.Errorf("List(%+v) has %d jobs (%v), want only the completed job", q, len(page), err)
		}
	}
}
