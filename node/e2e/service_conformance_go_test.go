package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"workmanager/web/client"
)

// conformanceProgram is the Go program of the conformance suite. TestMain calls it.
func conformanceProgram(command, number string) error {
	count, err := strconv.Atoi(number)
	if err != nil {
		return err
	}
	ctx := context.Background()
	queue := &client.Client{URLs: strings.Split(os.Getenv("WORKMANAGER_NODE"), ",")}
	if command == "work" {
		handlers := map[string]client.Handler{"a": conformanceHandler, "b": conformanceHandler}
		return queue.ServeKinds(ctx, handlers, client.ServeOptions{Concurrency: count, Lease: 15 * time.Second})
	}
	ids := make([]string, count)
	var calls sync.WaitGroup
	for n := range count {
		calls.Go(func() {
			task := client.Task{Kind: "a", Input: client.Bytes([]byte(numberedInput(n))), Key: fmt.Sprint("key", n)}
			if n == 7 {
				task.Priority = 99
			}
			ids[n] = "refused"
			if job, err := queue.Submit(ctx, task); err == nil {
				ids[n] = job.ID.String()
			}
		})
	}
	calls.Wait()
	_, err = fmt.Println(strings.Join(ids, " "))
	return err
}

func numberedInput(n int) string { return strings.Repeat(fmt.Sprintf("%08d", n), 1000) }

type requestError struct{ message, authorization string }

func (e *requestError) Error() string { return e.message }

func conformanceHandler(ctx context.Context, input io.Reader, job client.Leased) (io.Reader, error) {
	fmt.Println("started", job.ID, job.Kind)
	switch action, argument := job.Args[0], job.Args[1]; action {
	case "raise":
		if argument == "exit" {
			runtime.Goexit()
		}
		return nil, map[string]error{
			"plain":       errors.New("bad input"),
			"empty":       errors.New(""),
			"long":        errors.New("bad input\x00\xff\n" + strings.Repeat("ż", 1_000_000)),
			"request":     &requestError{"bad input", "Bearer hunter2"},
			"unprintable": (*requestError)(nil),
			"permanent":   client.Permanent(errors.New("no such user")),
			"retry":       client.RetryAfter(errors.New("busy"), time.Hour),
			"snooze":      client.Snooze(time.Hour),
		}[argument]
	case "hang":
		select {}
	case "await":
		if err := job.Progress(0.4); err != nil {
			return nil, err
		}
		for ctx.Err() == nil {
			if _, err := os.Stat(argument); err == nil {
				return input, nil
			}
			pause(20 * time.Millisecond)
		}
	}
	return input, ctx.Err()
}
