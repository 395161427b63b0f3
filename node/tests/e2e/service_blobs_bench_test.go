//go:build linux

package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/node/tests/e2e/harness"
)

// Benchmarks of blobs on a pair: go test -run '^$' -bench Blobs -benchtime 1x ./node/tests/e2e

var inputsSent atomic.Int64

// sendInputs submits count distinct inputs with ack=both from 8 clients.
func sendInputs(n *harness.Node, count, size int) {
	filler := strings.Repeat("x", size-10)
	var next atomic.Int64
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() {
			for next.Add(1) <= int64(count) {
				body := io.MultiReader(strings.NewReader(fmt.Sprintf("%10d", inputsSent.Add(1))), strings.NewReader(filler))
				if r, err := n.Ask("PUT", "/enqueue?kind=x&ack=both", body, "Content-Type", "application/octet-stream"); err != nil || r.Status != http.StatusOK {
					n.T.Error(r, err)
					return
				}
			}
		})
	}
	clients.Wait()
}

// BenchmarkBlobs_submit times 500 inputs of 1 MiB on a pair. This runs all the benchmarks of blobs:
//
//	go test -run '^$' -bench Blobs -benchtime 1x ./node/tests/e2e
func BenchmarkBlobs_submit(b *testing.B) {
	p := newPair(b, "--workers", "0")
	b.SetBytes(500 << 20)
	for b.Loop() {
		sendInputs(p.a.Node, 500, 1<<20)
	}
}

// The benchmark times jobs of 20 KiB while a 64 MiB input is being replicated.
func BenchmarkBlobs_behindLargeTransfer(b *testing.B) {
	p := newPair(b, "--workers", "0")
	var took []time.Duration
	for b.Loop() {
		for i := range 10 {
			p.a.Must(http.StatusOK, "PUT", "/enqueue?kind=x&ack=local", strings.NewReader(fmt.Sprintf("%10d", len(took)+i)+strings.Repeat("x", 64<<20-10)))
			for more := true; more; more = p.b.Status().Peer.Arriving > 0 {
				begin := time.Now()
				sendInputs(p.a.Node, 1, 20<<10)
				took = append(took, time.Since(begin))
			}
		}
	}
	for name, q := range map[string]float64{"p50-ms": 0.5, "p99-ms": 0.99} {
		b.ReportMetric(percentile(took, q).Seconds()*1000, name)
	}
}

func BenchmarkBlobs_refill(b *testing.B) {
	p := newPair(b, "--workers", "0")
	sendInputs(p.a.Node, 10_000, 100<<10)
	for b.Loop() {
		b.StopTimer()
		p.b.Kill()
		p.b.wipe()
		b.StartTimer()
		p.b.up()
		p.awaitRedundant()
	}
	if whole, _ := listBlobs(b, p.b.Dir); len(whole) != 10_000 {
		b.Errorf("%d contents have come", len(whole))
	}
}
