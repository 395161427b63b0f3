package agent

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs/command"
	"workmanager/web/client"
)

// TestKindWorker_do: a job gets the command of the worker and adds nothing to it.
func TestKindWorker_do(t *testing.T) {
	w := kindWorker{log: slog.New(slog.DiscardHandler), seen: new(activity), dir: t.TempDir(), runner: new(command.Runner)}
	defer w.runner.Close()
	k := Kind{"upper", `tr a-z A-Z; printf %s "$*"`}
	for name, test := range map[string]struct {
		job     client.Leased
		refused bool
	}{
		"plain":     {client.Leased{}, false},
		"arguments": {client.Leased{Args: []string{"; id"}}, true},
		"a program": {client.Leased{Program: "id"}, true},
		"files":     {client.Leased{Files: make([]client.TaskFile, 1)}, true},
		"variables": {client.Leased{Env: map[string]string{"LD_PRELOAD": "x"}}, true},
	} {
		t.Run(name, func(t *testing.T) {
			out, err := w.do(t.Context(), k, strings.NewReader("abc"), test.job)
			if test.refused {
				if !errors.Is(err, client.ErrFinal) {
					t.Errorf("do() = %v, %v; want a refusal that no other try can help", out, err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if got, err := io.ReadAll(out); string(got) != "ABC" || err != nil {
				t.Errorf("output %q, %v", got, err)
			}
		})
	}
}

// TestKindWorker_do_ended: a program that is ended with its worker has no output, though it
// ends in order; neither has one that takes longer than it may.
func TestKindWorker_do_ended(t *testing.T) {
	w := kindWorker{log: slog.New(slog.DiscardHandler), seen: new(activity), dir: t.TempDir(), runner: new(command.Runner)}
	defer w.runner.Close()
	const line = `trap "exit 0" TERM; echo half; sleep 60 & wait`
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if out, err := w.do(ctx, Kind{"k", line}, strings.NewReader(""), client.Leased{}); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the worker ends: %v, %v", out, err)
	}
	job := client.Leased{Needs: client.Needs{Timeout: 300 * time.Millisecond}}
	if out, err := w.do(t.Context(), Kind{"k", line}, strings.NewReader(""), job); err == nil || !strings.Contains(err.Error(), "300ms, its time limit") {
		t.Errorf("the time limit: %v, %v", out, err)
	}
}

// TestCapacity: jobs wait for the cores and the memory that they need, and no other is asked
// for meanwhile.
func TestCapacity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newCapacity(client.Needs{Cores: 4, Memory: 100})
		job := func(n client.Needs) (free func()) {
			t.Helper()
			if !p.ask(t.Context()) {
				t.Fatal("ask() = false")
			}
			free, err := p.take(t.Context(), n)
			if err != nil {
				t.Fatal(err)
			}
			return free
		}
		one, two := job(client.Needs{Memory: 60}), job(client.Needs{Cores: 2})
		began := make(chan func(), 3)
		go func() { began <- job(client.Needs{Cores: 2}) }()
		synctest.Wait()
		asked := false
		go func() {
			if asked = p.ask(t.Context()); asked {
				p.asked()
			}
		}()
		synctest.Wait()
		if len(began) != 0 || asked {
			t.Error("with one core left a job of two runs, or another is asked for")
		}
		one()
		synctest.Wait()
		if len(began) != 1 || asked {
			t.Errorf("with two cores left %d jobs of two run, and another is asked for: %v", len(began), asked)
		}
		two()
		synctest.Wait()
		if !asked {
			t.Error("with two cores left no job is asked for")
		}
		large := job(client.Needs{Memory: 60})
		go func() { began <- job(client.Needs{Memory: 60}) }()
		synctest.Wait()
		if len(began) != 1 {
			t.Error("two jobs have more memory than there is")
		}
		large()
		synctest.Wait()
		if len(began) != 2 {
			t.Error("a job does not get the memory of one that has ended")
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if p.ask(ctx) {
			t.Error("a worker that ends asks for a job")
		}
	})
}
