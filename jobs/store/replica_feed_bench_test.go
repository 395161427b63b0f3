package store_test

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/storetest"
)

// BenchmarkReceive commits chunks of 1,000 new rows, of node b, and BenchmarkFeed
// reads such chunks: the cost of a backfill for each row, at both ends.
func BenchmarkReceive(b *testing.B) {
	for name, iterations := range map[string]uint64{"open": 9, "completed": 1} {
		b.Run(name, func(b *testing.B) {
			s := open(b, store.Options{})
			pairWithB(b, s)
			for b.Loop() {
				b.StopTimer()
				rows, at := foreignRows(b, 1000, iterations), time.Now().Truncate(time.Microsecond)
				for i := range rows { // as in a feed: each later than all before
					rows[i].Job = rows[i].Job.Born("b", at.Add(time.Duration(i)*time.Microsecond), nil)
				}
				c := foreign(rows...)
				c.From = s.Reading().Cursor
				b.StartTimer()
				mustReceive(b, s, c)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/1000, "ns/row")
		})
	}
}

// BenchmarkFeed is described with BenchmarkReceive.
func BenchmarkFeed(b *testing.B) {
	s := open(b, store.Options{})
	mustEnqueue(b, s, storetest.HashJobs(b, 20000, 9))
	for _, n := range []int{0, 1, 1000} {
		b.Run(map[int]string{0: "nothing", 1: "1", 1000: "1000"}[n], func(b *testing.B) {
			q := jobs.FeedQuery{Cursor: jobs.Cursor{Boot: s.Boot(), At: s.Head() - jobs.LSeq(n), SeenHead: s.Head()}, Rows: 1000, Bytes: 1 << 20}
			for b.Loop() {
				if c, err := s.Replica.Feed(b.Context(), q); err != nil || len(c.Rows) != n {
					b.Fatal(len(c.Rows), err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(max(n, 1)), "ns/row")
		})
	}
}

// BenchmarkTakeOver takes over node b's open jobs, 1,000 at a time, in a backlog so long that they are not cached.
func BenchmarkTakeOver(b *testing.B) {
	s := open(b, store.Options{})
	pairWithB(b, s)
	for range 33 { // fill the cache
		mustEnqueue(b, s, storetest.HashJobs(b, 1024, 2))
	}

	for b.Loop() {
		b.StopTimer()
		rows := foreignRows(b, 1000, 9)
		c := foreign(rows...)
		c.From = s.Reading().Cursor
		mustReceive(b, s, c)
		ids := make([]jobs.ID, len(rows))
		for i := range rows {
			ids[i] = rows[i].Job.ID
		}
		b.StartTimer()

		if taken, err := s.JobTable.TakeOverJobs(b.Context(), ids, "b"); err != nil || len(taken) != len(ids) {
			b.Fatalf("took over %d of %d jobs: %v", len(taken), len(ids), err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/1000, "ns/job")
}
