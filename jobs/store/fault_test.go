//go:build linux

package store_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	lib "modernc.org/sqlite/lib"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// nth returns a hook that fails the n-th operation of a kind, and a flag that
// reports whether it did.
func nth(kind opKind, n int, rc int32, half bool) (diskHook, *atomic.Bool) {
	var seen atomic.Int64
	var hit atomic.Bool
	return func(op diskOp) (int32, int) {
		if op.kind != kind || seen.Add(1) != int64(n) {
			return 0, 0
		}
		hit.Store(true)
		if half {
			return rc, len(op.data) / 2
		}
		return rc, 0
	}, &hit
}

// TestNthFailure makes each n-th write or sync fail once in a random run. After
// an error of the disk the store rejects everything; after "disk full" it
// continues, and the rejected call has changed nothing. Either way everything
// acknowledged is there after the next start, unaltered.
func TestNthFailure(t *testing.T) {
	tier.Long(t)
	for _, f := range []struct {
		name string
		kind opKind
		rc   int32
		half bool
		full bool
		step int
	}{
		{name: "write_full", kind: opWrite, rc: lib.SQLITE_FULL, full: true, step: 31},
		{name: "half_write", kind: opWrite, rc: lib.SQLITE_IOERR_WRITE, half: true, step: 31},
		{name: "sync", kind: opSync, rc: lib.SQLITE_IOERR_FSYNC, step: 4},
	} {
		t.Run(f.name, func(t *testing.T) {
			runs := 0
			for n, hit := 1, true; hit; n += f.step {
				hit = nthFailure(t, n, f.kind, f.rc, f.half, f.full)
				if t.Failed() {
					t.Fatalf("with failure of %s %d", f.kind, n)
				}
				runs++
			}
			if runs < 10 {
				t.Errorf("%d runs: the failures were not reached", runs)
			}
		})
	}
}

func nthFailure(t *testing.T, n int, kind opKind, rc int32, half, full bool) bool {
	dir := storetest.FastDir(t)
	hook, hit := nth(kind, n, rc, half)
	onDisk(t, dir, hook)
	d := newDriver(t, dir, onFault+"&_pragma=wal_autocheckpoint(20)", 7)
	var doubt []jobs.ID // of the call that failed
	if err := d.open(); err != nil {
		if !hit.Load() {
			t.Fatalf("Open() = %v", err)
		}
	} else {
		for range 32 {
			err := d.step()
			switch {
			case err == nil:
				if hit.Load() && !full && d.s.Err() == nil {
					t.Errorf("the disk failed and the store goes on")
				}
			case !hit.Load():
				t.Fatalf("step() = %v", err)
			case full:
				if jobs.CodeOf(err) != jobs.CodeDiskFull || d.s.Err() != nil {
					t.Errorf("a full disk gives %v, and the store %v", err, d.s.Err())
				}
			default:
				doubt = slices.Clone(d.touched)
			}
			if d.s.Err() != nil || t.Failed() {
				break
			}
		}
		if err := d.s.Err(); err != nil {
			refusesAll(t, d.s)
		} else if hit.Load() && !full {
			t.Error("the disk failed and nobody was told")
		}
		if err := d.s.Close(); err != nil && !hit.Load() {
			t.Errorf("Close() = %v", err)
		}
	}
	d.dsn = ""
	if err := d.open(); err != nil {
		t.Fatalf("Open() after the fault = %v", err)
	}
	defer d.s.Close()
	got := storetest.AllJobs(t, d.s)
	for _, id := range differing(got, d.rows) {
		if !slices.Contains(doubt, id) {
			t.Errorf("job %v is %v, acknowledged was %v", id, got[id], d.rows[id])
		}
	}
	if len(doubt) == 0 {
		d.check()
	}
	checkCounts(t, d.s, peek(t, dir))
	return hit.Load()
}

// refusesAll checks that a failed store answers nothing any more.
func refusesAll(t *testing.T, s *store.Store) {
	t.Helper()
	ctx := context.Background()
	for name, call := range map[string]func() error{
		"Enqueue": func() error { _, err := s.JobTable.Enqueue(ctx, storetest.HashJobs(t, 1, 2)); return err },
		"Record":  func() error { _, err := s.JobTable.Record(ctx, complete(storetest.HashJobs(t, 1, 2))); return err },
		"Hold":    func() error { _, err := s.ResultQueue.Hold(ctx, "", 1); return err },
		"Mark":    func() error { _, err := s.ResultQueue.MarkPulled(ctx, []jobs.ID{{1}}); return err },
		"Key":     func() error { _, err := s.ResultQueue.PullList(ctx, "", "key"); return err },
		"Note":    func() error { _, err := s.ResultQueue.NotePull(ctx, "", "key", nil, false); return err },
		"Values":  func() error { _, _, _, err := s.ResultQueue.ResultsOf(ctx, []jobs.ID{{1}}); return err },
		"Expire":  func() error { _, err := s.JobTable.Expire(ctx); return err },
		"Feed":    func() error { _, err := s.Replica.Feed(ctx, jobs.FeedQuery{Rows: 1, Bytes: 1000}); return err },
		"Receive": func() error { _, err := s.Replica.Receive(ctx, jobs.Chunk{}); return err },
		"Copies":  func() error { _, _, err := s.Replica.ReceiveCopies(ctx, jobs.ID{1}, nil); return err },
		"SetPeer": func() error { return s.Replica.SetPeer(ctx, "b", "", "") },
		"Promise": func() error { _, _, err := s.Replica.Promise(ctx, time.Now()); return err },
		"Raise":   func() error { return s.Replica.Raise(ctx, time.Now()) },
		"Refresh": func() error { _, err := s.Replica.Refresh(ctx, time.Now(), 1); return err },
		"Take":    func() error { _, err := s.JobTable.TakeOverJobs(ctx, []jobs.ID{{1}}, "b"); return err },
		"Give":    func() error { _, err := s.JobTable.GiveAway(ctx, []jobs.ID{{1}}, "b"); return err },
		"Tidy":    func() error { return s.JobTable.Tidy(ctx) },
		"Job":     func() error { _, _, err := s.Job(ctx, jobs.ID{1}); return err },
		"Open":    func() error { _, _, err := s.JobTable.Open(ctx, "a", store.Place{}, 1); return err },
		"Oldest":  func() error { _, err := s.JobTable.Oldest(ctx, "a"); return err },
		"List":    func() error { _, _, _, err := s.JobTable.List(ctx, "a", jobs.ListQuery{Limit: 1}); return err },
		"Newest":  func() error { _, err := s.ResultQueue.Newest(ctx, "", 1); return err },
		"Results": func() error { _, err := s.ResultQueue.Results(ctx, jobs.ResultsQuery{Limit: 1}); return err },
		"Recent":  func() error { return s.ResultQueue.Recent(ctx, 1, func(jobs.Job) {}) },
	} {
		if err := call(); !errors.Is(err, s.Err()) {
			t.Errorf("%s() of a failed store = %v, want %v", name, err, s.Err())
		}
	}
}

// TestFailedSyncStopsRun: after a failed fsync Run returns the error, and a
// caller that waits gets it too.
//
// Guarantee: damaged-databases.
func TestFailedSyncStopsRun(t *testing.T) {
	dir := storetest.FastDir(t)
	var broken atomic.Bool
	onDisk(t, dir, func(op diskOp) (int32, int) {
		if op.kind == opSync && broken.Load() {
			return lib.SQLITE_IOERR_FSYNC, 0
		}
		return 0, 0
	})
	s := mustOpen(t, dir, store.Options{Node: "a", DSN: onFault})
	defer s.Close()
	ran := make(chan error, 1)
	go func() { ran <- s.Run(t.Context()) }()
	mustEnqueue(t, s, storetest.HashJobs(t, 3, 2))
	broken.Store(true)
	if _, err := s.JobTable.Enqueue(t.Context(), storetest.HashJobs(t, 3, 2)); jobs.CodeOf(err) != jobs.CodeUnavailable {
		t.Errorf("Enqueue() with a failing fsync = %v, want CodeUnavailable", err)
	}
	if err := <-ran; err == nil || !strings.Contains(err.Error(), "disk") {
		t.Errorf("Run() = %v, want an error that names the disk", err)
	}
	broken.Store(false) // a recovered disk changes nothing
	refusesAll(t, s)
}

// TestDiskFullRecovers fills the disk permanently: every write is rejected,
// reads continue, and writes work again with the same store when there is room.
//
// Guarantee: full-disks.
func TestDiskFullRecovers(t *testing.T) {
	dir := storetest.FastDir(t)
	var full atomic.Bool
	onDisk(t, dir, func(op diskOp) (int32, int) {
		if op.kind == opWrite && full.Load() {
			return lib.SQLITE_FULL, 100
		}
		return 0, 0
	})
	s := storetest.Open(t, dir, store.Options{DSN: onFault})
	ctx := t.Context()
	kept := storetest.HashJobs(t, 20, 2)
	if _, err := s.JobTable.Enqueue(ctx, kept); err != nil {
		t.Fatal(err)
	}
	before, counts, head, rhead := storetest.AllJobs(t, s), s.Counts(), s.Head(), s.ResultsHead()
	full.Store(true)
	for name, call := range map[string]func() error{
		"Enqueue": func() error { _, err := s.JobTable.Enqueue(ctx, storetest.HashJobs(t, 9, 2)); return err },
		"Record":  func() error { _, err := s.JobTable.Record(ctx, complete(kept)); return err },
		"Note":    func() error { _, err := s.ResultQueue.NotePull(ctx, "", "key", nil, false); return err },
	} {
		for range 3 {
			if err := call(); jobs.CodeOf(err) != jobs.CodeDiskFull {
				t.Errorf("%s() on a full disk = %v, want %s", name, err, jobs.CodeDiskFull)
			}
		}
	}
	if got := storetest.AllJobs(t, s); !maps.Equal(got, before) || s.Counts() != counts {
		t.Errorf("rows and counts %v changed on a full disk, were %v", s.Counts(), counts)
	}
	full.Store(false)
	if _, err := s.JobTable.Enqueue(ctx, storetest.HashJobs(t, 9, 2)); err != nil {
		t.Errorf("Enqueue() with room again = %v", err)
	}
	if out, err := s.JobTable.Record(ctx, complete(kept)); err != nil || !out[19].Changed {
		t.Errorf("Record() with room again = %v", err)
	}
	if s.Head() != head+9+20 || s.ResultsHead() != rhead+20 { // rejected writes take no numbers
		t.Errorf("heads %d and %d, want %d and %d", s.Head(), s.ResultsHead(), head+9+20, rhead+20)
	}
	checkCounts(t, s, peek(t, dir))
}

// TestOpenOnAFullDisk: a node started on a full disk reports the cause and the
// remedy, and starts with all of its data when there is room.
func TestOpenOnAFullDisk(t *testing.T) {
	dir := storetest.FastDir(t)
	var full atomic.Bool
	onDisk(t, dir, func(op diskOp) (int32, int) {
		if op.kind == opWrite && full.Load() {
			return lib.SQLITE_FULL, 0
		}
		return 0, 0
	})
	opt := store.Options{Node: "a", DSN: onFault}
	s := mustOpen(t, dir, opt)
	mustEnqueue(t, s, storetest.HashJobs(t, 20, 2))
	before := storetest.AllJobs(t, s)
	mustClose(t, s)
	full.Store(true)
	if s, err := store.Open(t.Context(), dir, opt); err == nil || !strings.Contains(err.Error(), "the disk is full") || !strings.Contains(err.Error(), "free some space") {
		t.Errorf("Open() on a full disk = %v, %v", s, err)
	}
	full.Store(false)
	s, err := store.Open(t.Context(), dir, opt)
	if err != nil {
		t.Fatalf("Open() with room again = %v", err)
	}
	defer s.Close()
	if got := storetest.AllJobs(t, s); !maps.Equal(got, before) {
		t.Errorf("%d rows after the start, %d before", len(got), len(before))
	}
}

// TestPoisonedFact: a fact that breaks a CHECK fails alone, though it shares a
// commit with others.
func TestPoisonedFact(t *testing.T) {
	s := open(t, store.Options{})
	batch := storetest.HashJobs(t, 40, 2)
	mustEnqueue(t, s, batch)
	facts := complete(batch)
	facts[13].Apply = func(j jobs.Job, _ store.Clock) (jobs.Job, bool) {
		j.Checkpoint = jobs.Progress{Done: j.Iterations + 1}
		return j, true
	}
	errs := make(chan error, len(facts))
	for i, f := range facts {
		go func() {
			out, err := s.JobTable.Record(t.Context(), []store.Fact{f})
			switch {
			case i == 13 && err == nil:
				err = errors.New("the broken fact was taken")
			case i == 13:
				err = nil
			case err == nil && !out[0].Changed:
				err = fmt.Errorf("fact %d changed nothing", i)
			}
			errs <- err
		}()
	}
	for range facts {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	if c := s.Counts(); c.Completed != 39 || c.Open != 1 || s.Err() != nil {
		t.Errorf("Counts() = %+v, store %v, want 39 completed and 1 open", c, s.Err())
	}
}

// TestNothingAfterAFailedSync: calls that share a batch with one that breaks a
// CHECK are retried one by one; when the disk fails under one of them, the rest
// are rejected, and nothing more is written.
func TestNothingAfterAFailedSync(t *testing.T) {
	dir := storetest.FastDir(t)
	var armed, failed, after atomic.Bool
	onDisk(t, dir, func(op diskOp) (int32, int) {
		switch {
		case op.kind == opSync && armed.Load() && !failed.Swap(true):
			return lib.SQLITE_IOERR_FSYNC, 0
		case op.kind == opWrite && failed.Load():
			after.Store(true)
		}
		return 0, 0
	})
	hold, held := make(chan struct{}), make(chan struct{}, 1)
	s := storetest.Open(t, dir, store.Options{DSN: onFault, OnCommit: func([]jobs.Changed) {
		select {
		case held <- struct{}{}:
			<-hold
		default:
		}
	}})
	batch := storetest.HashJobs(t, 1, 1000)
	first := make(chan error, 1)
	go func() {
		_, err := s.JobTable.Enqueue(t.Context(), batch)
		first <- err
	}()
	<-held // the writer is busy, so all of these share the next batch
	const calls = 20
	errs, sent := make(chan error, calls), make(chan struct{}, calls)
	for i := range calls {
		go func() {
			fact := func(j jobs.Job, _ store.Clock) (jobs.Job, bool) { j.Attempts++; return j, true }
			if i == 0 {
				fact = func(j jobs.Job, _ store.Clock) (jobs.Job, bool) {
					j.Checkpoint.Done = j.Iterations + 1
					return j, true
				}
			}
			sent <- struct{}{}
			_, err := s.JobTable.Record(t.Context(), []store.Fact{{ID: batch[0].ID, Apply: fact}})
			errs <- err
		}()
	}
	for range calls {
		<-sent
	}
	armed.Store(true)
	close(hold)
	if err := <-first; err != nil {
		t.Fatal(err)
	}
	good := 0
	for range calls {
		if err := <-errs; err == nil {
			good++
		}
	}
	if good > 0 || after.Load() {
		t.Errorf("%d of %d calls were acknowledged at a disk that failed under the first, more was written: %v", good, calls, after.Load())
	}
	if s.Err() == nil {
		t.Error("the store goes on")
	}
}

// TestPurgeKilledAtTheEnd: a kill when only the log is left to be emptied leaves
// that to the next start.
func TestPurgeKilledAtTheEnd(t *testing.T) {
	dir, copied := storetest.FastDir(t), storetest.FastDir(t)
	var armed atomic.Bool
	onDisk(t, dir, func(op diskOp) (int32, int) {
		if op.kind == opTruncate && strings.HasSuffix(op.file, "-wal") && armed.Swap(false) {
			copyStore(t, dir, copied)
		}
		return 0, 0
	})
	s := storetest.Open(t, dir, store.Options{DSN: onFault})
	batch := storetest.HashJobs(t, 50, 9)
	mustEnqueue(t, s, batch)
	gone := secrets{}
	gone.add(batch[7].V1)
	armed.Store(true)
	mustPurge(t, s, batch[7].ID)
	if found := gone.find(t, copied); len(found) == 0 {
		t.Error("nothing was left at the moment of the kill: the test proves nothing")
	}
	storetest.Open(t, copied, store.Options{})
	if found := gone.find(t, copied); len(found) > 0 {
		t.Error("the purged value is still in the files after the next start")
	}
}
