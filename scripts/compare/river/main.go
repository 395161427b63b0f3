// Command river runs a workload of "workmanager bench small" on River, for scripts/compare/run.py.
// It is a module of its own, so that workmanager does not depend on River.
//
// usage: river submit|batch|serve|latency|waiting JOBS URL INPUTS
//
// It is a "load": a program that runs one workload and exchanges lines with its caller, as ../sides.py describes.
package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
	"golang.org/x/sync/errgroup"
)

const (
	producers      = 32
	batchProducers = 4
	batchSize      = 500
	concurrency    = 50
)

// input is one line of the file of inputs.
type input struct {
	N   string `json:"n"`
	Pad string `json:"pad"`
}

func (input) Kind() string { return "small" }

// load is the state of one workload.
type load struct {
	client  *river.Client[pgx.Tx]
	inputs  []input
	onStart func() // called at the start of each job
}

func main() {
	if len(os.Args) != 5 {
		log.Fatal("usage: river WORKLOAD JOBS URL INPUTS")
	}
	if err := run(context.Background(), os.Args[1], os.Args[2], os.Args[3], os.Args[4]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, workload, jobs, url, file string) error {
	n, err := strconv.Atoi(jobs)
	if err != nil {
		return err
	}
	l := &load{onStart: func() {}}
	if l.inputs, err = readInputs(file, n); err != nil {
		return fmt.Errorf("read the inputs: %w", err)
	}
	if err := l.connect(ctx, url); err != nil {
		return fmt.Errorf("set up River: %w", err)
	}
	switch workload {
	case "submit":
		return measure(func() error { return l.submit(ctx) })
	case "batch", "waiting":
		return measure(func() error { return l.fill(ctx) })
	case "serve":
		if err := l.fill(ctx); err != nil {
			return err
		}
		return measure(func() error { return l.drain(ctx) })
	case "latency":
		return l.latency(ctx)
	}
	return fmt.Errorf("unknown workload %q", workload)
}

func readInputs(file string, n int) ([]input, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	inputs := make([]input, n)
	for i := range inputs {
		if err := decoder.Decode(&inputs[i]); err != nil {
			return nil, err
		}
	}
	return inputs, nil
}

// connect creates River's tables and the client.
func (l *load) connect(ctx context.Context, url string) error {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	driver := riverpgxv5.New(pool)
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil))
	migrator, err := rivermigrate.New(driver, &rivermigrate.Config{Logger: logger})
	if err != nil {
		return err
	}
	if _, err := migrator.Migrate(ctx, rivermigrate.DirectionUp, nil); err != nil {
		return err
	}
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(context.Context, *river.Job[input]) error {
		l.onStart()
		return nil
	}))
	l.client, err = river.NewClient(driver, &river.Config{
		FetchCooldown: time.Millisecond,
		Logger:        logger,
		Queues:        map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: concurrency}},
		Workers:       workers,
	})
	return err
}

// report prints figures as a line of JSON. It then waits for a line on stdin, which the caller sends once it has
// recorded the elapsed time and the CPU time.
func report(figures map[string]float64) {
	if err := json.NewEncoder(os.Stdout).Encode(figures); err != nil {
		log.Fatal(err)
	}
	if !bufio.NewScanner(os.Stdin).Scan() {
		os.Exit(0) // the caller has closed stdin: it needs no more measurements
	}
}

func measure(work func() error) error {
	report(map[string]float64{})
	if err := work(); err != nil {
		return err
	}
	report(map[string]float64{})
	return nil
}

func (l *load) submit(ctx context.Context) error {
	var group errgroup.Group
	for first := range producers {
		group.Go(func() error {
			for i := first; i < len(l.inputs); i += producers {
				if _, err := l.client.Insert(ctx, l.inputs[i], nil); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// fill submits all inputs in batches.
func (l *load) fill(ctx context.Context) error {
	var group errgroup.Group
	group.SetLimit(batchProducers)
	for batch := range slices.Chunk(l.inputs, batchSize) {
		group.Go(func() error {
			params := make([]river.InsertManyParams, len(batch))
			for i := range batch {
				params[i].Args = batch[i]
			}
			_, err := l.client.InsertMany(ctx, params)
			return err
		})
	}
	return group.Wait()
}

// drain returns when the database has every completion. River sends the event after the commit.
func (l *load) drain(ctx context.Context) error {
	completed, cancel := l.client.SubscribeConfig(&river.SubscribeConfig{
		ChanSize: len(l.inputs),
		Kinds:    []river.EventKind{river.EventKindJobCompleted},
	})
	defer cancel()
	if err := l.client.Start(ctx); err != nil {
		return err
	}
	for range l.inputs {
		<-completed
	}
	return nil
}

// latency measures the time from submit to start, with the pauses of "bench small".
func (l *load) latency(ctx context.Context) error {
	started := make(chan time.Time, 1)
	l.onStart = func() { started <- time.Now() }
	if err := l.client.Start(ctx); err != nil {
		return err
	}
	time.Sleep(500 * time.Millisecond) // for the worker to connect
	report(map[string]float64{})
	var took []time.Duration
	for _, args := range l.inputs {
		time.Sleep(10*time.Millisecond + rand.N(5*time.Millisecond))
		begin := time.Now()
		if _, err := l.client.Insert(ctx, args, nil); err != nil {
			return err
		}
		took = append(took, (<-started).Sub(begin))
	}
	slices.Sort(took)
	report(map[string]float64{"ms": 1000 * took[(len(took)-1)/2].Seconds()})
	return nil
}
