package client

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"

	"workmanager/jobs"
)

// Kind is the name of a kind whose jobs take Args and return Result, both as JSON. Declare it once for submitters
// and workers, so that a wrong type does not compile:
//
//	const Greet client.Kind[GreetArgs, string] = "greet"
//
// For jobs without an output, declare Result as any and return nil. [JSONHandler] has the rules for decoding.
type Kind[Args, Result any] string

// Task returns a job of this kind, for [Client.Submit], [Client.Run] or [Client.Batch]. The caller may add options.
func (k Kind[Args, Result]) Task(args Args) Task {
	return Task{Kind: string(k), Input: JSON(args)}
}

// Run submits a job of this kind, waits for it and decodes its output. An empty output gives the zero Result.
// Each function in options may change the [Task] before it is submitted.
//
// Run returns the same view and errors as [Client.Run]. It also fails if the output cannot be decoded, although the job
// has completed. The output is held in memory; to stream it, use [Client.Run].
func (k Kind[Args, Result]) Run(ctx context.Context, c *Client, args Args, options ...func(*Task)) (Result, jobs.View, error) {
	task := k.Task(args)
	for _, option := range options {
		option(&task)
	}

	var zero Result
	var output bytes.Buffer
	job, err := c.Run(ctx, task, &output)
	if err != nil || output.Len() == 0 {
		return zero, job, err
	}

	var result Result
	if err := json.Unmarshal(output.Bytes(), &result); err != nil {
		return zero, job, fmt.Errorf("decode the output of job %s: %w", job.ID, err)
	}
	return result, job, nil
}

// Serve calls f for each job of this kind, as [Client.Serve] does.
func (k Kind[Args, Result]) Serve(ctx context.Context, c *Client, o ServeOptions, f func(context.Context, Args, Leased) (Result, error)) error {
	return c.Serve(ctx, string(k), o, JSONHandler(f))
}

// Register makes f this kind's entry in handlers, for [Client.ServeKinds].
func (k Kind[Args, Result]) Register(handlers map[string]Handler, f func(context.Context, Args, Leased) (Result, error)) {
	handlers[string(k)] = JSONHandler(f)
}
