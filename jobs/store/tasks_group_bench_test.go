package store_test

import (
	"encoding/binary"
	"fmt"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// BenchmarkGroups submits 10,000 jobs in batches, and drains them 50 at a time.
func BenchmarkGroups(b *testing.B) {
	const total = 10_000
	for _, groups := range []int{0, 1000} {
		b.Run(fmt.Sprint(groups, " groups"), func(b *testing.B) {
			var submitting, draining time.Duration
			for b.Loop() {
				s := mustOpen(b, b.TempDir(), store.Options{Node: "a", DSN: "&_pragma=synchronous(off)"})
				start := cpuTime(b)
				submitCopies(b, s, total, func(i int, o *jobs.TaskSpec) {
					if groups > 0 {
						o.Group.Key = fmt.Sprint("acct-", i%groups)
					}
				})
				filled := cpuTime(b)
				for range total / 50 {
					runBatch(b, s, nil, 50)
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

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// submitCopies submits total jobs in batches, after calling edit for each.
func submitCopies(b *testing.B, s *store.Store, total int, edit func(int, *jobs.TaskSpec)) {
	batch := make([]jobs.TaskSpec, 500)
	for at := 0; at < total; at += len(batch) {
		for i := range batch {
			batch[i] = jobs.TaskSpec{Action: jobs.Action{Kind: "copy"}}
			binary.BigEndian.PutUint32(batch[i].ID[:], uint32(at+i+1))
			edit(at+i, &batch[i])
		}
		if _, err := s.TaskTable.Submit(b.Context(), batch); err != nil {
			b.Fatal(err)
		}
	}
}

// runBatch leases and completes n jobs.
func runBatch(b *testing.B, s *store.Store, turns *store.Turns, n int) {
	search := s.TaskTable.NewSearch(n)
	grants := make([]store.Grant, n)
	for i := range grants {
		j, err := search.Take(b.Context(), &jobs.LeaseQuery{Kind: "copy"}, turns, func(*store.ReadyJob) bool { return false })
		if j == nil {
			b.Fatal("no job is ready: ", err)
		}
		search.Record(turns, j)
		grants[i] = store.Grant{Job: j, Worker: "w", TTL: time.Hour}
	}
	leases, err := s.Leases.LeaseReady(b.Context(), grants)
	if err != nil {
		b.Fatal(err)
	}
	reports := make([]jobs.TaskReport, n)
	for i, l := range leases {
		turns.RecordLease(grants[i].Job)
		reports[i] = jobs.TaskReport{Ticket: l.Ticket, Output: jobs.Delivered(jobs.EmptyContent)}
	}
	if _, err := s.Leases.Report(b.Context(), reports); err != nil {
		b.Fatal(err)
	}
}
