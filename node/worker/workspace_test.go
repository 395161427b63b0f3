package worker

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/client"
)

// Guarantee: failing-jobs.
func TestWork_ownFaultIsNoAttempt(t *testing.T) {
	tier.Long(t)
	c, temp, mark := startNode(t), t.TempDir(), filepath.Join(t.TempDir(), "once")
	t.Setenv("TMPDIR", temp)
	w := startWorker(t, func(ctx context.Context, cfg hashworker.Config) error {
		return Work(ctx, cfg, c, []Kind{{}}, Options{})
	})
	deleteTemp := "rm -r " + temp + "/workmanager-jobs-*; "
	for _, script := range []string{
		"test -e " + mark + " || { touch " + mark + "; " + deleteTemp + "exit 1; }; echo ok", // during a job
		deleteTemp + "echo ok", // before the next job
		"echo ok",
	} {
		if out, _, reason := runTask(t, c, shell(script)); out != "ok\n" { // the job has no retries
			t.Errorf("%s: got %q, %q", script, out, reason)
		}
	}
	if w.stop(); !strings.Contains(w.log.String(), "check its temporary directory") {
		t.Errorf("the log lacks the fault:\n%s", &w.log)
	}
}

func TestWorkspace_pausesUntilTheDirectoryIsBack(t *testing.T) {
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	synctest.Test(t, func(t *testing.T) {
		var s workspace
		if err := errors.Join(s.create(), os.RemoveAll(temp)); err != nil {
			t.Fatal(err)
		}
		defer func() { s.remove() }()
		start := time.Now()
		s.pause()
		s.awaitUsable(t.Context(), func(_ error, pause time.Duration) {
			if pause == maxFaultDelay {
				if err := os.Mkdir(temp, 0o700); err != nil {
					t.Error(err)
				}
			}
		})
		if dir, _ := s.current(); isDeleted(dir) || time.Since(start) != (1+2+4+8+16+30)*time.Second {
			t.Errorf("resumed after %s in %s", time.Since(start), dir)
		}
	})
}

func TestTake_releasesAnInputThatCannotBeStored(t *testing.T) {
	c := startNode(t)
	v, err := c.Submit(t.Context(), client.Task{Kind: "k", Input: client.Bytes(make([]byte, 1<<20+1))})
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "deleted"))
	if _, err := c.Take(t.Context(), "k", client.WorkOptions{}); !errors.Is(err, client.ErrTempDir) {
		t.Fatalf("got %v", err)
	}
	if v, err = c.Job(t.Context(), v.ID, 0); err != nil || v.State() != jobs.StateQueued || len(v.Task.Tries) > 0 {
		t.Errorf("the job is %s (%v)", v.State(), err)
	}
}
