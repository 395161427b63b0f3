package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"workmanager/web/client"
)

// A worker that runs up to 50 jobs at once until its context ends. The same code runs as a handler
// process under "workmanager worker --handlers"; examples/worker is a complete program.
func ExampleClient_Serve() {
	c, stop := newExampleClient()
	defer stop()
	ctx, shutDown := context.WithCancel(context.Background()) // in a real worker, signal.NotifyContext

	var submitter sync.WaitGroup // usually another process
	defer submitter.Wait()
	submitter.Go(func() {
		defer shutDown()
		if _, err := c.Run(ctx, client.Task{Kind: "greet", Input: client.Bytes([]byte("Ada"))}, os.Stdout); err != nil {
			log.Fatal(err)
		}
	})

	options := client.ServeOptions{Concurrency: 50}
	err := c.Serve(ctx, "greet", options, func(_ context.Context, input io.Reader, _ client.Leased) (io.Reader, error) {
		name, err := io.ReadAll(input)
		if err != nil {
			return nil, err // the job is retried
		}
		return strings.NewReader("Hello, " + string(name)), nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: Hello, Ada
}

// A job with typed arguments and a typed result.
func ExampleJSONHandler() {
	c, stop := newExampleClient()
	defer stop()

	type AddArgs struct{ A, B int }
	add := func(_ context.Context, args AddArgs, _ client.Leased) (int, error) {
		return args.A + args.B, nil
	}
	stopWorker := startWorker(c, "add", client.JSONHandler(add))
	defer stopWorker()

	task := client.Task{Kind: "add", Input: client.JSON(AddArgs{A: 2, B: 3})}
	if _, err := c.Run(context.Background(), task, os.Stdout); err != nil {
		log.Fatal(err)
	}
	// Output: 5
}

// The compiler checks that the submitter and the handler agree on the types of the argument and the result.
func ExampleKind() {
	c, stop := newExampleClient()
	defer stop()
	ctx, shutDown := context.WithCancel(context.Background())

	type AddArgs struct{ A, B int }
	const Add client.Kind[AddArgs, int] = "add"

	handlers := map[string]client.Handler{}
	Add.Register(handlers, func(_ context.Context, args AddArgs, _ client.Leased) (int, error) {
		return args.A + args.B, nil
	})
	stopped := make(chan error)
	go func() { stopped <- c.ServeKinds(ctx, handlers, client.ServeOptions{}) }()

	sum, job, err := Add.Run(ctx, c, AddArgs{A: 2, B: 3}, func(t *client.Task) { t.Priority = 9 })
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(sum, job.State())

	shutDown()
	<-stopped
	// Output: 5 completed
}

// Several kinds share the slots of one worker. The higher priority goes first, whatever its kind.
func ExampleClient_ServeKinds() {
	c, stop := newExampleClient()
	defer stop()
	ctx, shutDown := context.WithCancel(context.Background())
	defer shutDown()

	for _, task := range []client.Task{{Kind: "report"}, {Kind: "mail", Priority: 9}} {
		if _, err := c.Submit(ctx, task); err != nil {
			log.Fatal(err)
		}
	}
	handlers := map[string]client.Handler{
		"mail": func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
			fmt.Println("sending mail")
			return nil, nil
		},
		"report": func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
			fmt.Println("building a report")
			shutDown() // ends the example
			return nil, nil
		},
	}
	if err := c.ServeKinds(ctx, handlers, client.ServeOptions{Concurrency: 1}); err != nil {
		log.Fatal(err)
	}
	// Output:
	// sending mail
	// building a report
}

// A snoozed job runs again later, and keeps its retries.
func ExampleSnooze() {
	c, stop := newExampleClient()
	defer stop()
	stopWorker := startWorker(c, "poll", func(_ context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		fmt.Println("attempt", job.Attempt, "retries left", *job.RetriesLeft)
		if job.Attempt == 1 { // stands for a service that is not ready
			return nil, client.Snooze(10 * time.Millisecond)
		}
		return nil, nil
	})
	defer stopWorker()

	job, err := c.Run(context.Background(), client.Task{Kind: "poll", Retries: 3}, io.Discard)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(job.State())
	// Output:
	// attempt 1 retries left 3
	// attempt 2 retries left 3
	// completed
}

// The handler chooses the delay before the retry. Unlike a snooze, this uses a retry.
func ExampleRetryAfter() {
	c, stop := newExampleClient()
	defer stop()
	stopWorker := startWorker(c, "mail", func(_ context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
		fmt.Println("attempt", job.Attempt, "retries left", *job.RetriesLeft)
		if job.Attempt == 1 {
			return nil, client.RetryAfter(errors.New("the mail server is busy"), 10*time.Millisecond)
		}
		return nil, nil
	})
	defer stopWorker()

	job, err := c.Run(context.Background(), client.Task{Kind: "mail", Retries: 3}, io.Discard)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(job.State())
	// Output:
	// attempt 1 retries left 3
	// attempt 2 retries left 2
	// completed
}

// Fail a job at once if a retry cannot help.
func ExamplePermanent() {
	c, stop := newExampleClient()
	defer stop()
	ctx := context.Background()
	stopWorker := startWorker(c, "mail", func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
		return nil, client.Permanent(errors.New("no such address"))
	})
	defer stopWorker()

	job, err := c.Submit(ctx, client.Task{Kind: "mail", Retries: 5})
	if err != nil {
		log.Fatal(err)
	}
	job, err = c.Job(ctx, job.ID, time.Minute)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s in attempt %d: %s\n", job.State(), job.Task.Attempt, job.Err)
	// Output: failed in attempt 1: no such address
}

// A handler reports its progress, and any client can read it after the next renewal of the lease.
func ExampleLeased_Progress() {
	c, stop := newExampleClient()
	defer stop()
	ctx, shutDown := context.WithCancel(context.Background())

	var worker sync.WaitGroup // usually another process
	defer worker.Wait()
	defer shutDown()
	worker.Go(func() {
		options := client.ServeOptions{
			Lease:           time.Second, // renewed after a third of that
			ShutdownTimeout: -1,          // cancels the handler at once
		}
		err := c.Serve(ctx, "encode", options, func(ctx context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
			if err := job.Progress(0.4); err != nil {
				return nil, err
			}
			<-ctx.Done() // stands for the rest of the work
			return nil, ctx.Err()
		})
		if err != nil {
			log.Fatal(err)
		}
	})

	job, err := c.Submit(ctx, client.Task{Kind: "encode"})
	for err == nil && !job.Ended() && job.Task.Done == 0 {
		job, err = c.Job(ctx, job.ID, 50*time.Millisecond)
	}
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(job.State(), job.Task.Done)
	// Output: leased 0.4
}
