package runner_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	. "workmanager/node/runner"
	"workmanager/node/runner/shared"
	"workmanager/web/client"
)

// echoJobs is a worker that returns each job's input, with a line of stderr. It fails the input "7".
func echoJobs(ctx context.Context, c *client.Client) {
	for ctx.Err() == nil {
		job, _ := c.Take(ctx, "echo", client.WorkOptions{Worker: "echo", Wait: time.Second}) // the run times out without a worker
		if job == nil {
			continue
		}
		var data []byte
		input, err := job.Input()
		if err == nil {
			data, err = io.ReadAll(input)
			err = errors.Join(err, input.Close())
		}
		job.Lease.SetUsage(jobs.Usage{MaxRSSBytes: int64(bytes.Count(data, []byte("1")))})
		if err != nil || string(data) == "7\n" {
			_ = job.Lease.Fail(ctx, client.Final(errors.New("unlucky"))) // likewise
		} else {
			_ = job.Lease.Complete(ctx, client.Bytes(data), append([]byte("saw "), data...)) // likewise
		}
		job.Close()
	}
}

func TestShared_submitsFollowsAndResumesInBatches(t *testing.T) {
	const total = 300
	m := newNodeTestbed(t)
	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range 8 {
		workers.Go(func() { echoJobs(ctx, m.client) })
	}
	var want strings.Builder
	for i := 1; i <= total; i++ {
		if i != 7 {
			fmt.Fprintln(&want, i)
		}
	}
	m.test(t, "twice", func(t *testing.T) {
		for _, messages := range [][]string{{"saw 300\n", "FAILED 7: "}, {"!saw", "FAILED 7: "}} {
			m.requests.Store(0)
			began := time.Now()
			sum := m.run(t, 1, Config{Inputs: numbers(total), Shared: true, Elsewhere: true, Kind: "echo"})
			if sum.Before == 0 && (sum.Largest.Input != "111" || sum.Slowest.Seconds == 0) {
				t.Errorf("the workers' attempts give %+v", sum)
			}
			m.expect(t, want.String(), messages...)
			if n, polls := m.requests.Load(), shared.PollsPerSecond*time.Since(began).Seconds(); n > total/2+int64(polls) {
				t.Errorf("%d requests for %d jobs", n, total)
			}
		}
	})
}
