package client_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

// Submit a job, wait for it and read its value.
func Example() {
	url, stop := startNode(1)
	defer stop()
	ctx := context.Background()

	c := &client.Client{URLs: []string{url}} // for a pair, list both nodes
	defer c.Close()
	id, _, err := c.Enqueue(ctx, client.Bytes([]byte("hello")), 5, client.EnqueueOptions{})
	if err != nil {
		fmt.Println(err)
		return
	}
	job, err := c.Job(ctx, id, time.Minute) // returns as soon as the job ends
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(job.State(), job.Result.String()[:16])
	// Output: completed 5ab743e5b9704b2a
}

// With an idempotency key, a program can resubmit after a crash without creating a duplicate.
func ExampleClient_Enqueue() {
	url, stop := startNode(1)
	defer stop()
	ctx := context.Background()
	c := &client.Client{URLs: []string{url}}
	defer c.Close()

	key := client.EnqueueOptions{Key: "invoice-4711"}
	first, _, err := c.Enqueue(ctx, client.Bytes([]byte("hello")), 5, key)
	if err != nil {
		fmt.Println(err)
		return
	}
	again, _, err := c.Enqueue(ctx, client.Bytes([]byte("hello")), 5, key)
	fmt.Println(again == first, err)

	_, _, err = c.Enqueue(ctx, client.Bytes([]byte("other data")), 5, key)
	fmt.Println(jobs.CodeOf(err))
	// Output:
	// true <nil>
	// conflict
}

// Submit many jobs over one connection, then read their results as they arrive.
func ExampleClient_Batch() {
	url, stop := startNode(1)
	defer stop()
	ctx := context.Background()
	c := &client.Client{URLs: []string{url}}
	defer c.Close()

	batch := []client.Submission{
		{Data: []byte("hello"), Iterations: 5},
		{Data: []byte("hello"), Iterations: 0}, // invalid; the other jobs are not affected
		{Data: []byte("bye"), Iterations: 5, Priority: 9},
	}
	accepted := 0
	for job, err := range c.Batch(ctx, slices.Values(batch), jobs.AckDefault) {
		switch {
		case err != nil: // the whole batch failed
			fmt.Println(err)
			return
		case job.Err != nil:
			fmt.Printf("line %d: %s\n", job.Line, jobs.CodeOf(job.Err))
		default:
			accepted++
		}
	}

	query := jobs.ResultsQuery{Wait: time.Minute}
	for accepted > 0 {
		page, err := c.Results(ctx, query)
		if err != nil {
			fmt.Println(err)
			return
		}
		accepted -= len(page.Results)
		query.After = page.Cursor // store the cursor to resume after a restart
	}
	fmt.Println("all results read")
	// Output:
	// line 2: invalid
	// all results read
}

// A failed job keeps its ID when it is queued again.
func ExampleClient_Retry() {
	url, stop := startNode(0)
	defer stop()
	ctx := context.Background()
	c := &client.Client{URLs: []string{url}}
	defer c.Close()
	id := failedJob(ctx, c)

	job, err := c.Job(ctx, id, 0)
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(job.State(), job.Err)
	job, err = c.Retry(ctx, id, jobs.AckDefault)
	fmt.Println(job.State(), err)
	// Output:
	// failed out of memory
	// queued <nil>
}

// failedJob submits a job and, acting as a worker, reports failures until the job fails.
func failedJob(ctx context.Context, c *client.Client) jobs.ID {
	id, _, err := c.Enqueue(ctx, client.Bytes([]byte("hello")), 5, client.EnqueueOptions{})
	who := jobs.Worker{Name: "w1", Instance: "i1", Cores: 1}
	for range jobs.MaxFailures {
		var leases []jobs.Lease
		if err == nil {
			leases, err = c.Lease(ctx, who, jobs.Capacity{Jobs: 1, Iterations: 5, Wait: time.Second})
		}
		for _, l := range leases {
			_, err = c.Report(ctx, who, []jobs.Report{{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: jobs.ReportFailure, Err: "out of memory"}})
		}
	}
	if err != nil {
		panic(err)
	}
	return id
}

// upper converts a job's input to upper case.
func upper(_ context.Context, input io.Reader, _ client.Leased) (io.Reader, error) {
	text, err := io.ReadAll(input)
	return bytes.NewReader(bytes.ToUpper(text)), err
}

// Run the waiting jobs one by one, and return when none is left. A long-running worker uses Serve.
func ExampleClient_Work() {
	c, stop := newExampleClient()
	defer stop()
	ctx := context.Background()
	if _, err := c.Submit(ctx, client.Task{Kind: "upper"}); err != nil {
		fmt.Println(err)
		return
	}

	for {
		hadJob, err := c.Work(ctx, "upper", client.WorkOptions{}, upper)
		fmt.Println(hadJob, err)
		if !hadJob {
			break
		}
	}
	// Output:
	// true <nil>
	// false <nil>
}

// Submit a program job, wait for a worker to run it, and read the output.
func ExampleClient_Run() {
	url, stop := startNode(0)
	defer stop()
	ctx := context.Background()
	c := &client.Client{URLs: []string{url}}
	defer c.Close()

	var worker sync.WaitGroup // usually another process
	defer worker.Wait()
	worker.Go(func() {
		if _, err := c.Work(ctx, "upper", client.WorkOptions{Wait: time.Minute}, upper); err != nil {
			fmt.Println(err)
		}
	})

	job, err := c.Run(ctx, client.Task{Kind: "upper", Name: "a.txt", Input: client.Bytes([]byte("hello\n"))}, os.Stdout)
	if err != nil {
		fmt.Println(err) // includes the reason if the job failed
		return
	}
	fmt.Println(job.Task.Name, job.State(), job.Result.String()[:16]) // the SHA-512 of the output
	// Output:
	// HELLO
	// a.txt completed dec5b5e130d1694e
}

// Upload a file once and attach it to many jobs. 'workmanager worker --kind' puts the file
// at its path; a custom worker calls ReadFile.
func ExampleClient_Upload() {
	url, stop := startNode(0)
	defer stop()
	ctx := context.Background()
	c := &client.Client{URLs: []string{url}}
	defer c.Close()

	model, err := c.Upload(ctx, client.Bytes([]byte("the model says ")))
	if err != nil {
		fmt.Println(err)
		return
	}
	files := []client.TaskFile{{Path: "data/model", Sum: model.Sum}}
	for _, word := range []string{"yes", "no"} {
		if _, err := c.Submit(ctx, client.Task{Kind: "ask", Files: files, Input: client.Bytes([]byte(word))}); err != nil {
			fmt.Println(err)
			return
		}
		if _, err := c.Work(ctx, "ask", client.WorkOptions{}, func(ctx context.Context, input io.Reader, job client.Leased) (io.Reader, error) {
			if err := job.ReadFile(ctx, job.Files[0], os.Stdout); err != nil {
				return nil, err
			}
			_, err := io.Copy(os.Stdout, input)
			fmt.Println()
			return nil, err
		}); err != nil {
			fmt.Println(err)
		}
	}
	// Output:
	// the model says yes
	// the model says no
}
