package store

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store/dbtest"
)

// order returns a program job with a small or a large input, which it uploads to f.
func (w *writes) order(f *cacheFixture) jobs.TaskSpec {
	input := strings.Repeat(fmt.Sprint(w.IntN(9)), 1+w.IntN(2)*blobstore.SmallBytes)
	u, err := f.Blobs.Upload(f.t.Context(), strings.NewReader(input), 1<<20)
	jobstest.Check(f.t, err)
	f.t.Cleanup(u.Release)
	o := jobs.TaskSpec{ID: w.id(), Owner: "ann", Input: u, MaxBackoff: time.Minute}
	o.Action.Kind = fmt.Sprint("k", w.IntN(3))
	o.Tags.Run = fmt.Sprint("r", w.IntN(3))
	return o
}

// anyCall extends call to program jobs and retention.
func (w *writes) anyCall(f, peer *cacheFixture) write {
	ctx := f.t.Context()
	switch w.IntN(9) {
	case 0, 1:
		o := w.order(f)
		return func(s *Store) string { return fmt.Sprint(s.TaskTable.Submit(ctx, []jobs.TaskSpec{o})) }
	case 2:
		o := w.order(f)
		o.Worker, o.TTL = "w", time.Minute
		out, err := f.TaskTable.Submit(ctx, []jobs.TaskSpec{o, w.order(f)})
		jobstest.Check(f.t, err)
		report := jobs.TaskReport{Ticket: out[0].Ticket, Output: w.order(f).Input}
		return func(s *Store) string { return fmt.Sprint(s.Leases.Report(ctx, []jobs.TaskReport{report})) }
	case 3: // a job with a large input is parked
		o := w.order(peer)
		o.ID[1] = byte(peer.Head() + 1) // a new ID: a start would merge the job with a local one
		jobstest.Must(peer.TaskTable.Submit(ctx, []jobs.TaskSpec{o}))
		c, err := peer.Replica.Feed(ctx, jobs.FeedQuery{Cursor: f.Reading().Cursor, Me: f.boot, Rows: 100, Bytes: 1 << 20})
		jobstest.Check(f.t, err)
		return func(s *Store) string { return fmt.Sprint(s.Replica.Receive(ctx, c)) }
	case 4:
		return func(s *Store) string { return fmt.Sprint(s.Replica.Raise(ctx, w.at.Add(-time.Minute))) }
	case 5:
		return func(s *Store) string { return fmt.Sprint(s.JobTable.Expire(ctx)) }
	}
	return w.call()
}

// failWrites makes a call whose transactions fail, either at the commit or right after the op.
func failWrites(s *Store, call write, atCommit bool) {
	stmts := &s.w.db.stmts
	commit := stmts.commit
	stmts.commit = stmts.begin // fails inside a transaction
	defer func() { stmts.commit = commit }()
	s.peerOps = s.ops
	s.running.Store(true) // the test takes the place of Run
	defer s.running.Store(false)
	done := make(chan string)
	go func() { done <- call(s) }()
	for {
		select {
		case o := <-s.ops:
			if apply := o.apply; !atCommit {
				o.apply = func(w *writer) error { return errors.Join(apply(w), errors.New("injected")) }
			}
			s.commitBatch([]*op{o})
		case <-done:
			return
		}
	}
}

// caches describes the state that the writer keeps in memory, and the given jobs as the writer sees them.
func (f *cacheFixture) caches(ids []jobs.ID) string {
	var b strings.Builder
	// This commit also publishes whatever a rollback has left behind.
	jobstest.Check(f.t, f.write(f.t.Context(), 1, func(w *writer) error {
		for _, id := range ids {
			r, _, err := w.rows.get(id)
			jobstest.Check(f.t, err)
			task, _, err := w.tasks.get(r.n)
			jobstest.Check(f.t, err)
			fmt.Fprintln(&b, id, r.lseq, r.job.Hash(), task.Phase, task.Attempt, task.tally)
		}
		return nil
	}))
	homes := maps.Clone(*f.byHome.Load())
	maps.DeleteFunc(homes, func(_ string, c jobs.Counts) bool { return c == jobs.Counts{} })
	sizes, _, _ := f.JobTable.Sizes()
	kinds := f.Kinds()
	for i := range kinds {
		kinds[i].Attempts = jobs.AttemptStats{} // counted since the start, and not stored
	}
	fmt.Fprintln(&b, "counts:", homes, kinds, f.w.counts.open(), f.w.tallies.byOwner, f.Parking().Jobs, *sizes)
	fmt.Fprintln(&b, "owners:", f.JobTable.owned.open, f.JobTable.owned.pending, f.w.refs.usage, f.Blobs.files.InlineBytes(), f.disk.inlineBytes.Load())
	fmt.Fprintln(&b, "positions:", f.Head(), f.ResultsHead(), f.Reading(), f.floor.Load())
	return b.String()
}

func TestRollback_cachesEqualThoseOfAFreshStore(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	for seed := range uint64(tier.Repeats(1, 4)) {
		w := newWrites(seed)
		open := func(dir, node string) *cacheFixture {
			s, err := Open(t.Context(), dir, Options{Node: node, Now: func() time.Time { return w.at }, DSN: "&_pragma=synchronous(OFF)"})
			f := &cacheFixture{Store: s, t: t}
			jobstest.Check(f.t, err)
			jobstest.Check(f.t, s.JobTable.Size(t.Context()))
			return f
		}
		f, peer := open(dbtest.Dir(t), "a"), open(dbtest.Dir(t), "b")
		t.Cleanup(func() { jobstest.Check(f.t, errors.Join(f.Close(), peer.Close())) })
		jobstest.Check(f.t, f.Replica.SetPeer(t.Context(), "b", "", ""))
		for step := range 40 {
			w.at = w.at.Add(10 * time.Second)
			call := w.anyCall(f, peer)
			dir := t.TempDir()
			f.w.wal.truncate(t.Context()) // less to copy
			jobstest.Check(f.t, os.CopyFS(dir, os.DirFS(f.dir)))
			fresh := open(dir, "a")
			want := fresh.caches(w.ids)
			jobstest.Check(f.t, fresh.Close())
			for _, atCommit := range []bool{false, true} {
				failWrites(f.Store, call, atCommit)
				if got := f.caches(w.ids); got != want {
					got, want := parting(got, want)
					t.Fatalf("seed %d, step %d: after a rollback the store has\n%s\nand a fresh one\n%s", seed, step, got, want)
				}
			}
			call(f.Store)
		}
	}
}
