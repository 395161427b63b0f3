package store_test

import (
	"crypto/sha512"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/storetest"
)

func (k *taskStore) submitOrder(o jobs.TaskSpec) {
	k.t.Helper()
	o.Action.Kind = "copy"
	if _, err := k.TaskTable.Submit(k.t.Context(), []jobs.TaskSpec{o}); err != nil {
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
	rows, page, err := k.ResultQueue.EndedAfter(k.t.Context(), jobs.ResultsQuery{After: after, Limit: 100})
	if err != nil {
		k.t.Fatal(err)
	}
	for _, r := range rows {
		ends = append(ends, fmt.Sprint(r.Job.ID[0], " ", r.Job.Rank))
	}
	return ends, page.Cursor
}

// Guarantee: delays.
func TestScheduledJob_waitsAcrossARestartAndThenCountsAsNew(t *testing.T) {
	k := newTaskStore(t)
	start := k.now.Add(300 * 24 * time.Hour)
	k.submitOrder(jobs.TaskSpec{ID: jobs.ID{1}, RunAt: start, Worker: "submitter", TTL: time.Minute})
	k.restart()
	k.advance(start.Sub(k.now) - time.Second)
	byID, err := k.Leases.LeaseJob(t.Context(), jobs.ID{1}, "w", time.Minute)
	if err != nil || byID.Ticket != "" || k.lease("w") != nil {
		t.Fatalf("the job was leased before its start (%v)", err)
	}
	if c := k.Kinds()[0]; c.Queued != 1 || c.Delayed != 1 || c.Scheduled != 1 {
		t.Errorf("counts before the start: %+v", c)
	}
	k.advance(time.Second)
	if since, err := k.TaskTable.OldestTask(t.Context(), "copy"); err != nil || !since.Equal(start) {
		t.Errorf("OldestTask = %v, %v, want %v", since, err, start)
	}
	if k.Kinds()[0].Delayed != 0 || k.lease("w") == nil {
		t.Errorf("the job is not ready at its start: %+v", k.Kinds())
	}
}

func TestScheduledJob_inThePastRunsNowAndNeedsNoNewPeer(t *testing.T) {
	k := newTaskStore(t)
	k.submitOrder(jobs.TaskSpec{ID: jobs.ID{1}, RunAt: time.Date(1900, 1, 1, 0, 0, 0, 0, time.UTC)})
	if k.lease("w") == nil {
		t.Error("the job is not leased")
	}
}

func TestEnforcedTimeout_failsTheAttempt(t *testing.T) {
	for _, how := range []string{"renewal", "silence"} {
		t.Run(how, func(t *testing.T) {
			k := newTaskStore(t)
			k.submitOrder(jobs.TaskSpec{ID: jobs.ID{1}, Needs: jobs.Needs{Timeout: 10 * time.Second}})
			q := jobs.LeaseQuery{Kind: "copy", Worker: "w", TTL: time.Hour, EnforceTimeout: true}
			l, err := k.Leases.LeaseTask(t.Context(), q, func(jobs.ID, *jobs.Task) bool { return false })
			if err != nil {
				t.Fatal(err)
			}
			k.advance(9 * time.Second)
			if _, err := k.Leases.RenewTask(t.Context(), l.Ticket, time.Hour, -1); err != nil {
				t.Fatal(err)
			}
			k.restart()
			k.advance(time.Second)
			if how == "silence" {
				k.advance(2 * time.Second)
			} else if _, err := k.Leases.RenewTask(t.Context(), l.Ticket, time.Hour, -1); jobs.CodeOf(err) != jobs.CodeLeaseEnded {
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
	results, err := k.ResultQueue.Results(t.Context(), jobs.ResultsQuery{Kind: "copy", Limit: 10})
	if err != nil || len(results.Results) != 1 {
		t.Errorf("results: %+v, %v, want only the completed job", results, err)
	}
	for _, q := range []jobs.ListQuery{{}, {Owner: "ann"}, {Filter: &jobs.Filter{}}} {
		q.State, q.Limit = jobs.StateCompleted, 10
		if page, _, _, err := k.JobTable.List(t.Context(), "a", q); err != nil || len(page) != 1 {
			t.Errorf("List(%+v) has %d jobs (%v), want only the completed job", q, len(page), err)
		}
	}
}

func TestMigration_keepsSmallInputsOutputsAndFiles(t *testing.T) {
	k := openSchema7(t)
	read := func(f jobs.File, err error) string {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		defer mustClose(t, f.Body)
		b, err := io.ReadAll(f.Body)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	if got := read(k.Blobs.Output(t.Context(), k.job(jobs.ID{1}))); got != "output 1" {
		t.Errorf("output of job 1: %q", got)
	}
	for id, want := range map[byte]string{2: "input 2", 4: "input 4", 5: "input 5", 6: "shared", 7: "shared", 8: ""} {
		if got := read(k.Blobs.Input(t.Context(), k.job(jobs.ID{id}))); got != want {
			t.Errorf("input of job %d: %q, want %q", id, got, want)
		}
	}
	for _, want := range []string{"file 6", "shared"} {
		l := k.lease("w")
		if got := read(k.Leases.LeasedFile(t.Context(), l.Ticket, sha512.Sum512([]byte(want)))); got != want {
			t.Errorf("file of job %d: %q, want %q", l.Job.ID[0], got, want)
		}
		if _, err := k.complete(l.Ticket, nil); err != nil {
			t.Fatal(err)
		}
	}
	var left int
	if err := peek(t, k.dir).QueryRow("SELECT (SELECT count(*) FROM names) + (SELECT count(*) FROM contents)").Scan(&left); err != nil || left != 0 {
		t.Errorf("%d blobs and references are left by hash (%v)", left, err)
	}
	if _, err := k.Blobs.VerifyBlobs(t.Context(), jobs.Value{}, 1<<20); err != nil || k.Blobs.Damage().Blobs != 0 {
		t.Errorf("damage after the migration: %+v, %v", k.Blobs.Damage(), err)
	}
}

func TestHoldContent_findsTheSmallBlobsOfTheOwnersJobs(t *testing.T) {
	k := openSchema7(t)
	for _, tc := range []struct {
		owner, blob string
		want        bool
	}{{"ann", "output 1", true}, {"ann", "input 4", true}, {"", "input 5", true}, {"bob", "output 1", false}, {"ann", "input 1", false}} {
		_, err := k.Blobs.HoldContent(t.Context(), tc.owner, sha512.Sum512([]byte(tc.blob)))
		if tc.want && err != nil || !tc.want && jobs.CodeOf(err) != jobs.CodeNotUploaded {
			t.Errorf("%q holds %q: %v, want success: %v", tc.owner, tc.blob, err, tc.want)
		}
	}
}

func TestEndedFeed_repeatsAJobThatFailedAgainAtThePeer(t *testing.T) {
	k := openSchema7(t)
	pairWithB(t, k.Store)
	_, cursor := k.ended("")
	row, err := k.Version(t.Context(), jobs.ID{2})
	if err != nil {
		t.Fatal(err)
	}
	row.Job, _ = row.Job.Retry(k.now)
	row.Job, _ = row.Job.Fail("again", k.now)
	boot := jobs.ID{9}
	mustReceive(t, k.Store, jobs.Chunk{Peer: "b", Boot: boot, Reset: true, Rows: []jobs.Row{*row}, Next: jobs.Cursor{Boot: boot, At: 1, SeenHead: 1}})
	if ends, _ := k.ended(cursor); !slices.Equal(ends, []string{"2 failed"}) {
		t.Errorf("after the cursor, the feed has %q", ends)
	}
}
