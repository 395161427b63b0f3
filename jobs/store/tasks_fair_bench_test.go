package store_test

import (
	"fmt"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// BenchmarkFair submits 20,000 jobs in batches, and drains them 50 at a time, in an ordinary and in a fair kind.
func BenchmarkFair(b *testing.B) {
	const total = 20_000
	for _, labels := range []int{1, 100, 10_000} {
		for _, isFair := range []bool{false, true} {
			b.Run(fmt.Sprintf("labels=%d/fair=%t", labels, isFair), func(b *testing.B) {
				var submitting, draining time.Duration
				for b.Loop() {
					s := mustOpen(b, b.TempDir(), store.Options{Node: "a", DSN: "&_pragma=synchronous(off)"})
					var turns *store.Turns
					if isFair {
						makeFair(b, s, "copy")
						turns = new(store.Turns)
					}
					start := cpuTime(b)
					submitCopies(b, s, total, func(i int, o *jobs.TaskSpec) { o.Tags.Label = fmt.Sprint("acct-", i%labels) })
					filled := cpuTime(b)
					for range total / 50 {
						runBatch(b, s, turns, 50)
					}
					submitting += filled - start
					draining += cpuTime(b) - filled
					mustClose(b, s)
				}
				b.ReportMetric(float64(submitting.Microseconds())/float64(total*b.N), "CPU-µs/submit")
				b.ReportMetric(float64(draining.Microseconds())/float64(total*b.N), "CPU-µs/run")
			})
		}
	}
}

func makeFair(b *testing.B, s *store.Store, kind string) {
	l := jobs.KindLimit{ID: jobs.ID{0xff}, Kind: kind, Fair: true}
	if _, err := s.TaskTable.Submit(b.Context(), []jobs.TaskSpec{l.TaskSpec()}); err != nil {
		b.Fatal(err)
	}
	if err := s.TaskTable.SortFair(b.Context()); err != nil || !s.TaskTable.IsFair(kind) {
		b.Fatal("the kind is not fair: ", err)
	}
}
