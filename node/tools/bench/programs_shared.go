package bench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs/lib/ctxtime"
)

// This file has the parts that measure a shared node or a pair. The CPU time of a process covers its
// whole life.

const fileLimitNote = "the limit on open files is too low; see ulimit -n"

func (b *programBench) measureIdleSlots(ctx context.Context) error {
	few, err := b.measureStartLatency(ctx, "few", b.scaled(50))
	if err != nil {
		return err
	}
	many, err := b.measureStartLatency(ctx, "many", b.scaled(2000))
	many.Baseline, many.Ratio = few.Name, many.Value/few.Value
	b.add(few)
	b.add(many)
	return err
}

// measureStartLatency submits jobs at a fixed rate, whether or not the earlier ones have started.
func (b *programBench) measureStartLatency(ctx context.Context, dir string, slots int) (Figure, error) {
	const perSecond = 20
	f := Figure{Name: fmt.Sprintf("%d slots", slots), Value: math.NaN(), Unit: "ms", Note: fileLimitNote}
	if !hasEnoughFiles(slots) {
		return f, nil
	}

	node, _, err := b.startNode(ctx, "a", dir)
	if err != nil {
		return f, err
	}

	var mu sync.Mutex // guards delays
	var delays []time.Duration
	s := &simulation{slots: slots, onStart: func(input []byte) {
		submitted, _ := time.ParseDuration(string(input)) // the loop below sends the submission time as the input
		delay := time.Since(node.begin) - submitted
		mu.Lock()
		defer mu.Unlock()
		delays = append(delays, delay)
	}}
	if err := b.simulate(ctx, s, node); err != nil {
		return f, err
	}

	n := min(b.scaled(100), 100)
	var submits sync.WaitGroup
	for i := 0; i < n && ctxtime.Sleep(ctx, time.Second/perSecond) == nil; i++ {
		submits.Go(func() {
			if _, err := b.request(ctx, http.MethodPost, node.url+"/v1/jobs?kind=simulated&run=bench", "application/octet-stream", time.Since(node.begin).String()); err != nil {
				b.fail(err)
			}
		})
	}
	submits.Wait()
	if err := waitUntil(ctx, "jobs", n, s.completed.Load); err != nil {
		return f, err
	}
	s.stop()

	mu.Lock()
	defer mu.Unlock()
	slices.Sort(delays)
	f.Value = milliseconds(delays[len(delays)/2])
	f.Note = fmt.Sprintf("submit to start, p50 of %d jobs at %d a second, p90 %.1f ms", n, perSecond, milliseconds(delays[len(delays)*9/10]))
	return f, node.stop()
}

func (b *programBench) measureBacklog(ctx context.Context) error {
	n := b.scaled(10_000)
	node, _, err := b.startNode(ctx, "a", "data")
	if err != nil {
		return err
	}

	// The node is restarted, so that submission and leases are timed separately.
	if err := errors.Join(b.submitBatch(ctx, node, n), node.stop()); err != nil {
		return err
	}
	b.addCPU("node, batch submit", node.usage, n, 0, "")

	if node, _, err = b.startNode(ctx, "a", "data"); err != nil {
		return err
	}

	s := &simulation{slots: min(n, 50)}
	if err := b.simulate(ctx, s, node); err != nil {
		return err
	}
	if err := waitUntil(ctx, "jobs", n, s.completed.Load); err != nil {
		return err
	}

	s.stop()
	err = node.stop()
	b.addCPU("node, lease to result", node.usage, n, 0, fmt.Sprintf(", %d simulated slots, 3 requests a job", s.slots))
	return err
}

func (b *programBench) measureManySlots(ctx context.Context) error {
	if err := b.measureRunThroughput(ctx, "fewer", b.scaled(1000)); err != nil {
		return err
	}
	return b.measureRunThroughput(ctx, "more", b.scaled(2000))
}

// measureRunThroughput counts the outputs that a run prints within a fixed time, and then interrupts the run.
func (b *programBench) measureRunThroughput(ctx context.Context, dir string, slots int) error {
	f := Figure{Name: fmt.Sprintf("%d slots", slots), Value: math.NaN(), Unit: "jobs/s", Note: fileLimitNote}
	if !hasEnoughFiles(slots) {
		b.add(f)
		return nil
	}

	node, _, err := b.startNode(ctx, "a", dir)
	if err != nil {
		return err
	}
	s := &simulation{slots: slots, jobDuration: time.Second}
	if err := b.simulate(ctx, s, node); err != nil {
		return err
	}

	var printed lineCounter
	cmd := b.command(ctx, seq(30*slots), b.Binary, "run", "--node", node.url, "--elsewhere", "--lines", "--", "sleep", "1")
	cmd.Stdout = &printed
	run, err := start(cmd)
	if err != nil {
		return err
	}
	var isStopping atomic.Bool
	b.running.Go(func() {
		if err := run.wait(); err != nil && !isStopping.Load() {
			b.fail(err)
		}
	})

	if err := waitUntil(ctx, "outputs", 1, printed.Load); err != nil {
		return err
	}

	window := time.Duration(min(b.scaled(80)+10, 80)) * time.Second / 10
	_ = ctxtime.Sleep(ctx, window/2) // warm-up; the next Sleep returns the same error
	printedBefore, completedBefore, begin := printed.Load(), s.completed.Load(), time.Now()
	if err := ctxtime.Sleep(ctx, window); err != nil {
		return err
	}
	f.Value = float64(printed.Load()-printedBefore) / time.Since(begin).Seconds()
	completed := float64(s.completed.Load()-completedBefore) / time.Since(begin).Seconds()

	isStopping.Store(true)
	_ = run.stop() // exits with the code for an interrupt
	s.stop()
	err = node.stop()

	jobs := float64(max(s.completed.Load(), 1))
	f.Baseline, f.Ratio = "the slots", f.Value/float64(slots)
	f.Note = fmt.Sprintf("1-second jobs printed in %v (%.0f/s completed); CPU per job: node %.2f ms, run %.2f ms",
		window, completed, milliseconds(node.usage.cpu)/jobs, milliseconds(run.usage.cpu)/jobs)
	b.add(f)
	return err
}

func (b *programBench) measureWorker(ctx context.Context) error {
	n := b.scaled(3000)
	var breakdown string

	got, base, err := b.compareWithXargs(ctx, seq(n), b.cores, "true", func() (usage, error) {
		node, _, err := b.startNode(ctx, "a", "data")
		if err != nil {
			return usage{}, err
		}
		run, worker, err := b.runOnWorker(ctx, node.url, node.url, b.cores, seq(n), "--lines", "--", "true", "{}")
		err = errors.Join(err, node.stop())
		breakdown = fmt.Sprintf("; run %.2f, node %.2f, worker %.2f ms", milliseconds(run.cpu)/float64(n), milliseconds(node.usage.cpu)/float64(n), milliseconds(worker.cpu)/float64(n))

		total := usage{wall: run.wall, cpu: run.cpu + node.usage.cpu + worker.cpu, written: node.usage.written}
		for _, written := range []float64{run.written, worker.written} {
			if !math.IsNaN(written) { // unlike the node, these may write nothing
				total.written += written
			}
		}
		return total, err
	})
	if err != nil {
		return err
	}

	b.addCPU("run, node and worker", got, n, b.addCPU("xargs", base, n, 0, ""), breakdown)
	b.add(Figure{Name: "written", Value: got.written / 1e3 / float64(n), Unit: "kB/job", Note: "by all three"})
	return nil
}

// measureAttachedFile measures the bytes that a worker writes per job for a --with file. It compares two workers that run different
// numbers of jobs, to exclude the first download.
func (b *programBench) measureAttachedFile(ctx context.Context) error {
	const few, many = 2, 12
	size := b.scaled(200e6)
	names, err := b.writeInputs(1, size)
	if err != nil {
		return err
	}

	node, _, err := b.startNode(ctx, "a", "data")
	if err != nil {
		return err
	}

	written := map[int]float64{}
	for _, n := range []int{few, many} {
		_, worker, err := b.runOnWorker(ctx, node.url, node.url, "1", seq(n), "--with", names[0], "--lines", "--", "sh", "-c", "test -s "+names[0])
		if err != nil {
			return err
		}
		written[n] = worker.written / 1e6
	}

	b.add(Figure{Name: "written by the worker", Value: max(written[many]-written[few], 0) / (many - few), Unit: "MB/job",
		Note: fmt.Sprintf("a file of %.4g MB, one slot, jobs %d to %d", float64(size)/1e6, few+1, many)})
	b.add(Figure{Name: "written at first", Value: written[few], Unit: "MB", Note: fmt.Sprintf("jobs 1 to %d", few)})
	return node.stop()
}

func (b *programBench) measureStdin(ctx context.Context) error {
	const size = 8 << 20
	n := b.scaled(20)
	names, err := b.writeInputs(n, size)
	if err != nil {
		return err
	}

	node, _, err := b.startNode(ctx, "a", "data")
	if err != nil {
		return err
	}

	var sent, received byteCounter
	runURL, err := b.relay(ctx, node, &sent)
	if err != nil {
		return err
	}
	workerURL, err := b.relay(ctx, node, &received)
	if err != nil {
		return err
	}

	_, worker, err := b.runOnWorker(ctx, runURL, workerURL, b.cores, "", append(names, "--", "sh", "-c", "test $(wc -c) -eq "+strconv.Itoa(size))...)
	if err != nil {
		return err
	}

	total, note := float64(n)*size, fmt.Sprintf("per byte of input, %d inputs of 8 MiB", n)
	b.add(Figure{Name: "sent by run", Value: float64(sent.Load()) / total, Unit: "bytes/byte", Note: note})
	b.add(Figure{Name: "received by the worker", Value: float64(received.Load()) / total, Unit: "bytes/byte", Note: note})
	b.add(Figure{Name: "written by the worker", Value: worker.written / total, Unit: "bytes/byte", Note: note})
	return node.stop()
}

func (b *programBench) measurePair(ctx context.Context) error {
	first, gossip, err := b.startNode(ctx, "a", "data-a")
	if err != nil {
		return err
	}
	second, _, err := b.startNode(ctx, "b", "data-b", "--join", gossip)
	if err != nil {
		return err
	}

	nodes := []*child{first, second}
	if err := b.waitInSync(ctx, nodes); err != nil {
		return err
	}

	n := 2 * b.scaled(5000)
	s := &simulation{slots: min(n, 200)}
	if err := b.simulate(ctx, s, nodes...); err != nil {
		return err
	}

	begin := time.Now()
	var submits sync.WaitGroup
	for _, node := range nodes {
		submits.Go(func() {
			if err := b.submitBatch(ctx, node, n/2); err != nil {
				b.fail(err)
			}
		})
	}
	submits.Wait()
	if err := waitUntil(ctx, "jobs", n, s.completed.Load); err != nil {
		return err
	}
	took := time.Since(begin)

	s.stop()
	err = errors.Join(first.stop(), second.stop())

	b.add(Figure{Name: "submit to result", Value: float64(n) / took.Seconds(), Unit: "jobs/s",
		Note: fmt.Sprintf("%d simulated slots; %d of %d results acknowledged by one node only", s.slots, s.local.Load(), n)})
	b.addCPU("both nodes", usage{wall: took, cpu: first.usage.cpu + second.usage.cpu}, n, 0, "")
	return err
}
