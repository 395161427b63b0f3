package backup_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/jobs/store/backup"
	"workmanager/jobs/store/internal/storetest"
)

// backUpHalfOfAPair returns a backup of node a. Node b is the home of n hash jobs, of which the first has failed. The
// program job with the ID {1} is parked, until b sends its input.
func backUpHalfOfAPair(t *testing.T, n int) (file string) {
	ctx, dir := t.Context(), t.TempDir()
	s := storetest.Open(t, dir, store.Options{DSN: "&_pragma=synchronous(OFF)"})
	jobstest.Check(t, s.Replica.SetPeer(ctx, "b", "", ""))

	var ids []jobs.ID
	hashJobs := storetest.HashJobs(t, n, 9)
	for _, j := range hashJobs {
		ids = append(ids, j.ID)
	}
	jobstest.Must(s.JobTable.Enqueue(ctx, hashJobs))
	jobstest.Must(s.JobTable.GiveAway(ctx, ids, "b"))
	fail := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Fail("lost", at()) }
	jobstest.Must(s.JobTable.Record(ctx, []store.Fact{{ID: ids[0], Apply: fail}}))

	input := bytes.Repeat([]byte{1}, 40_000)
	submit(t, s, 1, input)
	jobstest.Check(t, os.Remove(blobPath(dir, input)))
	j, _, err := s.Job(ctx, jobs.ID{1})
	jobstest.Check(t, err)
	if _, err := s.Blobs.Input(ctx, j); err == nil || !s.Replica.Parked(j.ID) {
		t.Fatalf("the job is not parked after its input was found missing: %v", err)
	}

	file = filepath.Join(t.TempDir(), "copy")
	_, err = backup.Create(ctx, dir, file, time.Now())
	if _, isIncomplete := errors.AsType[*backup.IncompleteError](err); !isIncomplete {
		t.Fatalf("Create() = %v, want an incomplete backup", err)
	}
	return file
}

func TestRestore_aloneLeavesNothingWaitingForThePeer(t *testing.T) {
	t.Parallel()
	const n = 5000 // more than one transaction takes over
	file := backUpHalfOfAPair(t, n)

	dir := filepath.Join(t.TempDir(), "paired")
	jobstest.Must(backup.Salvage(t.Context(), file, dir))
	s := storetest.Open(t, dir, store.Options{})
	if peer, open := s.Reading().Peer, s.CountsOf("b").Open; peer != "b" || open != n-1 || !s.Replica.Parked(jobs.ID{1}) {
		t.Errorf("a plain restore has the peer %q, with %d open jobs, and %+v", peer, open, s.Parking())
	}

	dir = filepath.Join(t.TempDir(), "alone")
	jobstest.Must(backup.Salvage(t.Context(), file, dir, backup.Alone))
	s = storetest.Open(t, dir, store.Options{})
	if peer, own := s.Reading().Peer, s.CountsOf("a"); peer != "" || own.Open != n-1 || own.Failed != 1 {
		t.Errorf("the single node has the peer %q, and is the home of %+v", peer, own)
	}
	if j, _, err := s.Job(t.Context(), jobs.ID{1}); err != nil || j.Rank != jobs.Failed || s.Parking().Any() {
		t.Errorf("the job without its input is %v (%v), want failed", j.Rank, err)
	}
}
