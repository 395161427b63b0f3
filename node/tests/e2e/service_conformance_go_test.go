//go:build linux

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// conformanceProgram is the Go program of the conformance suite. TestMain calls it.
func conformanceProgram(command, number string) error {
	count, err := strconv.Atoi(number)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	queue := &client.Client{URLs: strings.Split(os.Getenv("WORKMANAGER_NODE"), ","), Token: os.Getenv("WORKMANAGER_TOKEN")}
	if command == "work" {
		fmt.Fprintln(os.Stderr, "starting")
		w := &conformanceWorker{queue: queue, stop: stop}
		handlers := map[string]client.Handler{"a": w.handle, "b": w.handle}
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

type conformanceWorker struct {
	queue  *client.Client
	stop   func()
	leaked []byte
}

func (w *conformanceWorker) handle(ctx context.Context, input io.Reader, job client.Leased) (io.Reader, error) {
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
			"snooze kind": client.SnoozeAll(time.Hour),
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
			harness.Pause(20 * time.Millisecond)
		}
	case "emit":
		job.Emit(string(jobstest.Must(io.ReadAll(input))))
		if argument == "crash" {
			harness.Pause(200 * time.Millisecond)
			return w.act(ctx, "crash", "", job)
		}
		for _, err := os.Stat(argument); err != nil && argument != ""; _, err = os.Stat(argument) {
			harness.Pause(20 * time.Millisecond)
		}
	case "echo":
	default:
		return w.act(ctx, action, argument, job)
	}
	return input, ctx.Err()
}

// act has the actions of service_handlers_test.go.
func (w *conformanceWorker) act(ctx context.Context, action, argument string, job client.Leased) (io.Reader, error) {
	switch action {
	case "crash":
		if err := syscall.Kill(os.Getpid(), syscall.SIGSEGV); err != nil {
			return nil, err
		}
		select {}
	case "shell":
		output, err := exec.CommandContext(ctx, "sh", "-c", argument).Output()
		return bytes.NewReader(output), err
	case "describe":
		return strings.NewReader(fmt.Sprintf("[%q,%d,%g]", job.Name, job.Attempt, job.Needs.Timeout.Seconds())), nil
	case "submit":
		next, err := w.queue.Submit(ctx, client.Task{Kind: argument})
		return strings.NewReader(next.ID.String()), err
	case "print later":
		go func() {
			for _, err := os.Stat(argument); err != nil; _, err = os.Stat(argument) {
				harness.Pause(20 * time.Millisecond)
			}
			fmt.Println("between jobs")
		}()
	case "flood":
		for n := range 100_000 {
			if err := job.Progress(float64(n) / 100_000); err != nil {
				return nil, err
			}
		}
		fmt.Print(strings.Repeat("x", 500_000), " the end")
	case "leak":
		w.leaked = bytes.Repeat([]byte("x"), 300*mib)
	case "work":
		return nil, w.queue.Serve(ctx, "c", client.ServeOptions{}, w.handle)
	case "stop":
		w.stop()
	}
	return nil, nil
}
