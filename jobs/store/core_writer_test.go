package store

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// TestRunEndsThoughWritesGoOn: a Run whose context has ended commits the writes
// that waited then, not later ones for ever.
func TestRunEndsThoughWritesGoOn(t *testing.T) {
	const forever = 2000
	var s *Store
	id := jobs.ID{1}
	next := func() {
		s.ops <- &op{rows: 1, done: make(chan error, 1), apply: func(w *writer) error {
			_, _, _, err := w.jobs.change(id, func(j jobs.Job) (jobs.Job, bool) { j.Attempts++; return j, true })
			return err
		}}
	}
	commits := 0
	s, err := Open(t.Context(), t.TempDir(), Options{Node: "a", DSN: "&_pragma=synchronous(OFF)", OnCommit: func([]jobs.Changed) {
		if commits++; commits < forever {
			next()
		}
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, err := s.JobTable.Enqueue(t.Context(), []jobs.Job{{ID: id, Iterations: 5}}); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if err := s.Run(ctx); err != nil {
		t.Errorf("Run() = %v", err)
	}
	if commits >= forever {
		t.Errorf("Run() went on for %d commits after its context had ended", commits)
	}
}

// TestPromiseOfAFailedBatch: a promise whose transaction fails is retried with
// the others one by one, and then is durable.
func TestPromiseOfAFailedBatch(t *testing.T) {
	dir := t.TempDir()
	s, err := Open(t.Context(), dir, Options{Node: "a"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.JobTable.Enqueue(t.Context(), []jobs.Job{{ID: jobs.ID{1}, Iterations: 5}}); err != nil {
		t.Fatal(err)
	}
	upTo := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	s.running.Store(true) // later writes wait for Run, and share one transaction
	var wg sync.WaitGroup
	wg.Go(func() {
		if got, _, err := s.Replica.Promise(context.Background(), upTo); err != nil || !got.Equal(upTo) {
			t.Errorf("Promise() = %v, %v", got, err)
		}
	})
	wg.Go(func() {
		_, err := s.JobTable.Record(context.Background(), []Fact{{ID: jobs.ID{1}, Apply: func(j jobs.Job, _ Clock) (jobs.Job, bool) {
			j.Iterations = 0 // the table rejects it
			return j, true
		}}})
		if err == nil {
			t.Error("the broken fact was taken")
		}
	})
	for len(s.ops) < 2 {
		time.Sleep(time.Millisecond)
	}
	ctx, stop := context.WithCancel(t.Context())
	ran := make(chan error, 1)
	go func() { ran <- s.Run(ctx) }()
	wg.Wait()
	stop()
	if err := <-ran; err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if s, err = Open(t.Context(), dir, Options{Node: "a"}); err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, promise := s.Floor(); !promise.Equal(upTo) {
		t.Errorf("the promise on the disk is %v, %v was given", promise, upTo)
	}
}

func TestReceive_skipsTheQueueAndSharesItsTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := jobstest.Must(Open(t.Context(), t.TempDir(), Options{Node: "a"}))
		defer s.Close()
		s.running.Store(true) // the test takes the place of Run
		defer close(s.stop)
		for range 3 {
			s.ops <- &op{rows: maxBatchRows}
		}
		go s.Replica.Receive(t.Context(), jobs.Chunk{Rows: make([]jobs.Row, maxBatchRows)})
		synctest.Wait()
		if batch := s.fill(nil); len(batch) != 2 || !batch[0].isFromPeer {
			t.Errorf("the transaction has %d writes, want the chunk and then one other", len(batch))
		}
	})
}
