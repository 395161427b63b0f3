package store_test

import (
	"context"
	"crypto/sha512"
	"fmt"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// open opens a store in a new directory and runs its writer.
func open(tb testing.TB, opt store.Options) *store.Store {
	tb.Helper()
	return storetest.Open(tb, tb.TempDir(), opt)
}

// expire restarts the retention of this node's open jobs, raises the floor like
// a node without a peer, and drops the rows below it.
func expire(tb testing.TB, s *store.Store, before time.Time) int {
	tb.Helper()
	ctx := context.Background()
	if _, err := s.Replica.Refresh(ctx, before, 1<<20); err != nil {
		tb.Fatal(err)
	}
	floor, _, err := s.Replica.Promise(ctx, before)
	if err != nil {
		tb.Fatal(err)
	}
	if err := s.Replica.Raise(ctx, floor); err != nil {
		tb.Fatal(err)
	}
	n, err := s.JobTable.Expire(ctx)
	if err != nil {
		tb.Fatal(err)
	}
	return n
}

// BenchmarkEnqueue commits batches of a size, each on the disk before the next.
func BenchmarkEnqueue(b *testing.B) {
	for _, size := range []int{1, 64, 512} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			s := open(b, store.Options{})
			for b.Loop() {
				b.StopTimer()
				batch := storetest.HashJobs(b, size, 2)
				b.StartTimer()
				mustEnqueue(b, s, batch)
			}
			b.ReportMetric(float64(b.N*size)/b.Elapsed().Seconds(), "jobs/s")
		})
	}
}

// BenchmarkComplete completes jobs in batches of a size.
func BenchmarkComplete(b *testing.B) {
	for _, size := range []int{1, 64, 512} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			s := open(b, store.Options{})
			for b.Loop() {
				b.StopTimer()
				batch := storetest.HashJobs(b, size, 2)
				mustEnqueue(b, s, batch)
				b.StartTimer()
				mustRecord(b, s, complete(batch))
			}
			b.ReportMetric(float64(b.N*size)/b.Elapsed().Seconds(), "jobs/s")
		})
	}
}

// complete returns the facts that complete jobs with their right values.
func complete(batch []jobs.Job) []store.Fact {
	facts := make([]store.Fact, len(batch))
	for i, sub := range batch {
		v := sub.V1
		for range sub.Iterations - 1 {
			v = sha512.Sum512(v[:])
		}
		facts[i] = store.Fact{ID: sub.ID, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Complete(v, at()) }}
	}
	return facts
}

// BenchmarkCompleteBacklog completes jobs in batches of a size, oldest first, in
// a backlog so long that the writer does not remember them.
func BenchmarkCompleteBacklog(b *testing.B) {
	for _, size := range []int{16, 128, 1024} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			s := open(b, store.Options{})
			for range 33 { // the cached rows
				mustEnqueue(b, s, storetest.HashJobs(b, 1024, 2))
			}
			var backlog []jobs.Job
			for b.Loop() {
				b.StopTimer()
				if len(backlog) == 0 {
					for range 8 {
						more := storetest.HashJobs(b, 1024, 2)
						mustEnqueue(b, s, more)
						backlog = append(backlog, more...)
					}
				}
				facts := complete(backlog[:size])
				backlog = backlog[size:]
				b.StartTimer()
				mustRecord(b, s, facts)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*size), "ns/job")
		})
	}
}

// BenchmarkOpen reads pages of waiting jobs.
func BenchmarkOpen(b *testing.B) {
	s := open(b, store.Options{})
	for range 8 {
		mustEnqueue(b, s, storetest.HashJobs(b, 1024, 2))
	}
	for b.Loop() {
		if page, _, err := s.JobTable.Open(b.Context(), "a", store.Place{}, 4096); err != nil || len(page) != 4096 {
			b.Fatal(len(page), err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*4096), "ns/job")
}
