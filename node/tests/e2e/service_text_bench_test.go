//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// BenchmarkText measures the time from Emit until a reader of events has the chunk. The worker uses one node of a
// pair, and the readers the other:
//
//	go test -run '^$' -bench 'Text$' -benchtime 1x ./node/tests/e2e
func BenchmarkText(b *testing.B) {
	const (
		singleTexts     = 50
		texts           = 200
		chunksPerSecond = 30
		seconds         = 10
	)

	p := newPair(b, "--workers", "0")
	var first []time.Duration
	for range singleTexts {
		first = append(first, textLags(b, p, 1, 1, 20*time.Millisecond)...)
	}

	cpuA, cpuB := p.a.CPUTime(), p.b.CPUTime()
	lags := textLags(b, p, texts, chunksPerSecond*seconds, time.Second/chunksPerSecond)

	b.ReportMetric(0, "ns/op") // omits the column
	for name, list := range map[string][]time.Duration{"first": first, "lag": lags} {
		for _, rank := range []int{50, 99, 100} {
			b.ReportMetric(percentile(list, float64(rank)/100).Seconds()*1000, fmt.Sprintf("%s-p%d-ms", name, rank))
		}
	}
	b.ReportMetric((p.a.CPUTime()-cpuA)/seconds, "worker-node-cores")
	b.ReportMetric((p.b.CPUTime()-cpuB)/seconds, "reader-node-cores")
}

// textLags runs jobs at once, whose chunks are the times of their Emit, and returns the lag of each chunk.
func textLags(b *testing.B, p *pair, texts, chunks int, interval time.Duration) (lags []time.Duration) {
	ctx, stop := context.WithCancel(b.Context())
	var serving, reading, leased sync.WaitGroup
	defer serving.Wait()
	defer stop()

	start, c := time.Now(), &client.Client{URLs: []string{p.a.URL("")}}
	defer c.Close()
	var mu sync.Mutex // guards lags
	for range texts {
		job := jobstest.Must(c.Submit(ctx, client.Task{Kind: "chat"}))
		events := jobstest.Must(textEvents(ctx, p.b.URL(""), job.ID.String()))
		reading.Go(func() {
			partial := ""
			for page := range events {
				lines := strings.Split(partial+page.Text, "\n")
				partial = lines[len(lines)-1]
				mu.Lock()
				for _, line := range lines[:len(lines)-1] {
					lags = append(lags, time.Since(start)-time.Duration(jobstest.Must(strconv.ParseInt(line, 10, 64))))
				}
				mu.Unlock()
			}
		})
	}

	leased.Add(texts)
	emit := func(_ context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		leased.Done()
		leased.Wait()
		for range chunks {
			job.Emit(fmt.Sprintln(int64(time.Since(start))))
			harness.Pause(interval)
		}
		return nil, nil
	}
	serving.Go(func() {
		if err := c.Serve(ctx, "chat", client.ServeOptions{Concurrency: texts}, emit); err != nil {
			b.Error(err)
		}
	})

	reading.Wait()
	if len(lags) != texts*chunks {
		b.Fatalf("the readers have %d of %d chunks", len(lags), texts*chunks)
	}
	return lags
}
