package hashjobs

import (
	"crypto/rand"
	"crypto/sha512"
	"syscall"
	"testing"
	"time"
	"workmanager/jobs"
	"workmanager/jobs/store"
)

// BenchmarkQueue takes jobs through the queue in batches of 1000; cpu is the CPU time
// that this costs, whatever else the machine does.
func BenchmarkQueue(b *testing.B) {
	q := openQueue(b, b.TempDir(), func(_ *store.Options, cfg *Config) { cfg.CacheEntries = 0 })
	if err := q.loader.fillWindow(b.Context()); err != nil {
		b.Fatal(err)
	}
	var before, after syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &before); err != nil {
		b.Fatal(err)
	}
	w := jobs.Worker{Name: "w"}
	for b.Loop() {
		batch := make([]jobs.Job, 1000)
		for i := range batch {
			id, err := jobs.NewID(time.Now(), rand.Reader)
			if err != nil {
				b.Fatal(err)
			}
			if batch[i], err = jobs.New(id, jobs.Value(sha512.Sum512(id[:])), 1000, 0); err != nil {
				b.Fatal(err)
			}
		}
		if _, err := q.Enqueue(b.Context(), batch, jobs.AckDefault); err != nil {
			b.Fatal(err)
		}
		leases, _ := q.grant(w, jobs.Capacity{Jobs: len(batch), Iterations: 1 << 60})
		reports := make([]jobs.Report, len(leases))
		for i, l := range leases {
			reports[i] = jobs.Report{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: jobs.ReportValue, Progress: jobs.Progress{Done: l.Iterations, Value: l.V1}}
		}
		if _, err := q.Report(b.Context(), w, reports); err != nil || len(leases) != len(batch) {
			b.Fatal(len(leases), err)
		}
	}
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &after); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(float64(after.Utime.Nano()+after.Stime.Nano()-before.Utime.Nano()-before.Stime.Nano())/float64(1000*b.N), "cpu-ns/job")
}
