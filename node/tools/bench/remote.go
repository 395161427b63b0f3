package bench

import (
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"os"
	"time"

	"workmanager/jobs/hash/hashchain"
	"workmanager/web/api"
)

// The jobs for the remote worker are so short that requests, leases and commits would cost as
// much as the hashing if they were not batched.
const (
	remoteJobs       = 100_000
	remoteIterations = 1000
)

// measureRemoteWorker compares a one-core worker on loopback with the bare hash kernel, and with crypto/sha512.
func (b *queueBench) measureRemoteWorker(ctx context.Context) error {
	hashchain.Calibrate()

	var stdlibRates []float64
	base, got, err := b.withBaseline(ctx,
		func() (float64, error) {
			stdlibRates = append(stdlibRates, stdlibChainRate(ctx, b.Duration/2))
			return hashchain.Rate(ctx, 0, b.Duration/2), ctx.Err()
		},
		func() (load, error) { return b.measureRemoteWorkerOnce(ctx) })
	if err != nil {
		return err
	}

	b.add(Figure{Name: "kernel alone", Value: base / 1e6, Unit: "M hashes/s", Note: hashchain.Choice(hashchain.Lanes()) + ", all lanes full, one core"})
	b.add(Figure{Name: "one remote worker", Value: got.Rate / 1e6, Unit: "M hashes/s", Baseline: "kernel alone", Ratio: got.Rate / base,
		Note: fmt.Sprintf("%d jobs of %d iterations from a backlog, leased, computed on one core, stored", remoteJobs, remoteIterations)})

	stdlib := median(stdlibRates)
	b.add(Figure{Name: "crypto/sha512 alone", Value: stdlib / 1e6, Unit: "M hashes/s", Note: "one chain, one core"})
	b.add(Figure{Name: "the same worker", Value: got.Rate / 1e6, Unit: "M hashes/s", Baseline: "crypto/sha512", Ratio: got.Rate / stdlib})
	return nil
}

// stdlibChainRate returns the hashes per second of one chain that crypto/sha512 computes on one core.
func stdlibChainRate(ctx context.Context, duration time.Duration) float64 {
	var value [sha512.Size]byte
	hashes, begin := 0, time.Now()
	for time.Since(begin) < duration && ctx.Err() == nil {
		for range remoteIterations {
			value = sha512.Sum512(value[:])
		}
		hashes += remoteIterations
	}
	return float64(hashes) / time.Since(begin).Seconds()
}

// measureRemoteWorkerOnce measures hashes per second, from the worker's start until the node has all values.
func (b *queueBench) measureRemoteWorkerOnce(ctx context.Context) (load, error) {
	n, err := b.startNode(ctx, "remote", "--workers", "0")
	if err != nil {
		return load{}, err
	}
	if _, err := submit(ctx, n.url, remoteJobs, remoteIterations); err != nil {
		return load{}, errors.Join(err, n.stop())
	}
	self, err := os.Executable()
	if err != nil {
		return load{}, errors.Join(fmt.Errorf("find this binary: %w", err), n.stop())
	}
	w, err := start(command(ctx, self, "worker", "--name", "bench", "--cores", "1", "--node", n.url))
	if err != nil {
		return load{}, errors.Join(err, n.stop())
	}
	took, err := waitCompleted(ctx, n.url, remoteJobs, w.begin)
	return load{Rate: remoteJobs * remoteIterations / took.Seconds()}, errors.Join(err, w.stop(), n.stop())
}

// waitCompleted waits until a node has completed n jobs, and returns the time since begin. The wait
// fails after 30 s without progress.
func waitCompleted(ctx context.Context, url string, n int64, begin time.Time) (time.Duration, error) {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	seen, at := int64(-1), begin
	for {
		var s api.Status
		if err := getJSON(ctx, url+"/v1/status", &s); err != nil {
			return time.Since(begin), err
		}
		switch {
		case s.Completed >= n:
			return time.Since(begin), nil
		case s.Completed > seen:
			seen, at = s.Completed, time.Now()
		case time.Since(at) > 30*time.Second:
			return time.Since(begin), fmt.Errorf("no progress for 30 s after %d of %d jobs", seen, n)
		}
		select {
		case <-ctx.Done():
			return time.Since(begin), ctx.Err()
		case <-tick.C:
		}
	}
}
