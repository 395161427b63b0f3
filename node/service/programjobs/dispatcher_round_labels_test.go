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

// labelLoad describes the queue of a kind in a benchmark.
type labelLoad struct {
	perLabel int
	ahead    int // the jobs of a full label at the front
	labels   int
	running  int // the leases that stay while others are measured
}

// BenchmarkLeaseUnderLimitPerLabel measures the CPU time of a lease and its report with a limit of one job per label. It
// reports the ratio to the same jobs without a limit, and to a plain kind, whose jobs have one label. The three take turns,
// so that a busy machine slows all alike.
func BenchmarkLeaseUnderLimitPerLabel(b *testing.B) {
	const turns, leasesPerTurn = 20, 100
	for name, load := range map[string]labelLoad{
		"100000 jobs of a full label ahead": {perLabel: 1, ahead: 100_000, labels: 1, running: 1},
		"10000 labels":                      {perLabel: 1, labels: 10_000},
		"1200 full labels":                  {perLabel: 1, labels: 1201, running: 1200},
	} {
		b.Run(name, func(b *testing.B) {
			noLimit := load
			noLimit.perLabel = 0

			var plainTime, unlimitedTime, limitedTime time.Duration
			for b.Loop() {
				plain, unlimited, limited := labelLoad{labels: 1}.open(b), noLimit.open(b), load.open(b)
				for range turns {
					plainTime += plain(leasesPerTurn)
					unlimitedTime += unlimited(leasesPerTurn)
					limitedTime += limited(leasesPerTurn)
				}
			}
			b.ReportMetric(float64(limitedTime.Microseconds())/float64(turns*leasesPerTurn*b.N), "CPU-µs/lease")
			b.ReportMetric(float64(limitedTime)/float64(unlimitedTime), "x-unlimited")
			b.ReportMetric(float64(limitedTime)/float64(plainTime), "x-plain")
		})
	}
}

// open fills a new node. It returns a function that leases and completes a number of jobs, and returns its CPU time.
func (load labelLoad) open(b *testing.B) (work func(count int) time.Duration) {
	ctx := b.Context()
	n := programjobstest.Open(b, b.TempDir(), store.Options{Now: time.Now}, programjobs.Config{})
	d := n.Tasks.Dispatcher
	jobstest.Must(n.Tasks.Registrar.SetLimit(ctx, jobs.KindLimit{Kind: "k", PerLabel: load.perLabel}))
	jobstest.Check(b, n.Store.TaskTable.SortFair(ctx))

	specs := make([]jobs.TaskSpec, load.ahead+30_000)
	for i := range specs {
		specs[i] = jobs.TaskSpec{ID: jobs.KeyID("", "k", fmt.Sprint(i)), Action: jobs.Action{Kind: "k"}}
		if i >= load.ahead {
			specs[i].Tags.Label = fmt.Sprint(i % load.labels)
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
	for range load.running {
		running = append(running, lease())
	}

	at := 0
	return func(count int) time.Duration {
		start := cpuTime(b)
		for range count {
			l := lease()
			if len(running) > 1 { // a different label has the free slot each time
				at = (at + 7) % len(running)
				l, running[at] = running[at], l
			}
			output := jobstest.Must(n.Tasks.Blobs.Receive(ctx, strings.NewReader("")))
			jobstest.Must(d.Report(ctx, []jobs.TaskReport{{Ticket: l.Ticket, Output: output}}))
			output.Release()
		}
		return cpuTime(b) - start
	}
}

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	jobstest.Check(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
