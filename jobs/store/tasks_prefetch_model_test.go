package store_test

import (
	"database/sql"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
)

// The model merges the versions in memory. Each chunk repeats jobs, and has program jobs between them.
func TestPrefetch_rowIsNeverStale(t *testing.T) {
	t.Parallel()
	versions, program := hashVersions(t, 40), programVersions(t, 1)[0]
	for seed := range uint64(4) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s := newTaskStore(t)
		pairWithB(t, s.Store)
		s.LimitCache()
		want := map[jobs.ID]jobs.Job{}
		var ids []jobs.ID
		for ofJob := range slices.Chunk(versions, 4) {
			queued := ofJob[0]
			s.receive(queued)
			want[queued.Job.ID] = queued.Job
			ids = append(ids, queued.Job.ID)
		}

		for range 3 {
			failAfterPrefetch(t, s.Store, ids)
			var chunk []jobs.Row
			for i := range 60 {
				v := versions[rng.IntN(len(versions))]
				want[v.Job.ID] = jobs.Merge(want[v.Job.ID], v.Job)
				chunk = append(chunk, v)
				if i%10 == 0 {
					chunk = append(chunk, program)
				}
			}
			s.receive(chunk...)

			for id, want := range want {
				if got := s.version(id).Job; !got.Equal(want) {
					t.Fatalf("seed %d: job %s is\n%+v, want\n%+v", seed, id, got, want)
				}
			}
		}
	}
}

// failAfterPrefetch moves half of the jobs in a transaction that then violates a constraint.
func failAfterPrefetch(t *testing.T, s *store.Store, ids []jobs.ID) {
	t.Helper()
	var facts []store.Fact
	for i, id := range ids {
		facts = append(facts, store.Fact{ID: id, Apply: func(j jobs.Job, _ store.Clock) (jobs.Job, bool) {
			if i == len(ids)/2 {
				j.Priority = 200
			}
			j.OwnEpoch += 5
			return j, true
		}})
	}
	if _, err := s.JobTable.Record(t.Context(), facts); err == nil {
		t.Fatal("an invalid priority was committed")
	}
}

// Preparing a statement takes a connection, so a read that held one meanwhile would wait for itself.
func TestFirstReads_needOnlyOneConnection(t *testing.T) {
	s := open(t, store.Options{})
	mustEnqueue(t, s, []jobs.Job{jobstest.Fresh(t, 1, 0)})
	ctx, pool, q := t.Context(), s.ReadPool(), jobs.ResultsQuery{Limit: 1}
	var last *sql.Conn
	for range pool.Stats().MaxOpenConnections {
		last = jobstest.Must(pool.Conn(ctx))
		defer last.Close()
	}

	waits := pool.Stats().WaitCount
	var reads sync.WaitGroup
	for _, read := range []func(){
		func() {
			q := q
			q.After = jobstest.Must(s.ResultQueue.Results(ctx, q)).Cursor
			if _, _, err := s.ResultQueue.EndedAfter(ctx, q); err != nil {
				t.Error(err)
			}
		},
		func() { jobstest.Must(s.ResultQueue.Newest(ctx, "", 1)) },
		func() { jobstest.Must(s.ResultQueue.Peek(ctx, "", "", 1)) },
		func() { jobstest.Must(s.ResultQueue.PullList(ctx, "", "key")) },
	} {
		reads.Go(read)
		waits++
	}
	for pool.Stats().WaitCount < waits {
		runtime.Gosched()
	}
	jobstest.Check(t, last.Close())
	reads.Wait()
}
