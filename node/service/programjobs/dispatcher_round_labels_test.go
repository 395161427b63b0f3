package programjobs_test

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/node/service/programjobs"
	"workmanager/node/service/programjobs/programjobstest"
)

// BenchmarkLeaseUnderLimitPerLabel measures the CPU time of a lease and its report, with a limit of one job per label.
func BenchmarkLeaseUnderLimitPerLabel(b *testing.B) {
	const leases = 2000
	for _, c := range []struct {
		name     string
		perLabel int
		ahead    int // the jobs of a full label at the front
		labels   int
		running  int // the leases that stay while others are measured
	}{
		{name: "plain", labels: 1},
		{name: "100000 jobs of a full label ahead", perLabel: 1, ahead: 100_000, labels: 1, running: 1},
		{name: "10000 labels", perLabel: 1, labels: 10_000},
		{name: "1200 full labels", perLabel: 1, labels: 1201, running: 1200},
	} {
		b.Run(c.name, func(b *testing.B) {
			var used time.Duration
			for b.Loop() {
				ctx := b.Context()
				n := programjobstest.Open(b, b.TempDir(), store.Options{Now: time.Now}, programjobs.Config{})
				d := n.Tasks.Dispatcher
				jobstest.Must(n.Tasks.Registrar.SetLimit(ctx, jobs.KindLimit{Kind: "k", PerLabel: c.perLabel}))
				jobstest.Check(b, n.Store.TaskTable.SortFair(ctx))

				specs := make([]jobs.TaskSpec, c.ahead+30_000)
				for i := range specs {
					specs[i] = jobs.TaskSpec{ID: jobs.KeyID("", "k", fmt.Sprint(i)), Action: jobs.Action{Kind: "k"}}
					if i >= c.ahead {
						specs[i].Tags.Label = fmt.Sprint(i % c.labels)
					}
				}
				for some := range slices.Chunk(specs, 1000) {
					jobstest.Must(d.Submit(ctx, some, jobs.AckDefault))
				}

				lease := func() *jobs.TaskLease {
					l, err := d.Lease(ctx, jobs.LeaseQuery{Kind: "k", Worker: "w", TTL: time.Hour})
					if l == nil {
						b.Fatal("no lease: ", err)
					}
					return l
				}
				var running []*jobs.TaskLease
				for range c.running {
					running = append(running, lease())
				}

				start := cpuTime(b)
				for i := range leases {
					l := lease()
					if len(running) > 1 { // a different label has the free slot each time
						at := i * 7 % len(running)
						l, running[at] = running[at], l
					}
					output := jobstest.Must(n.Tasks.Blobs.Receive(ctx, strings.NewReader("")))
					jobstest.Must(d.Report(ctx, []jobs.TaskReport{{Ticket: l.Ticket, Output: output}}))
					output.Release()
				}
				used += cpuTime(b) - start
				jobstest.Check(b, n.Store.Close())
			}
			b.ReportMetric(float64(used.Microseconds())/float64(leases*b.N), "CPU-µs/lease")
		})
	}
}

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	jobstest.Check(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
