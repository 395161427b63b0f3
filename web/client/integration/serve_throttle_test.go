package integration

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
	"workmanager/web/client"
)

// Unlike the matrix in node/service/programjobs, this has real workers that wait in long polls.
//
// Guarantee: failing-jobs.
func TestServe_brokenWorkerIsNamedAndFailsNoJob(t *testing.T) {
	tier.Slow(t)
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		ctx := t.Context()
		serve := func(worker string, takes time.Duration, err error) (stop func()) {
			options := client.ServeOptions{Worker: worker, Concurrency: 4, Log: slog.New(slog.DiscardHandler)}
			return startServe(t, c, options, func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
				time.Sleep(takes)
				return nil, err
			})
		}
		status := func() api.Status {
			st, err := c.Status(ctx)
			jobstest.Check(t, err)
			return st
		}

		serve("good", 5*time.Second, nil)
		time.Sleep(time.Second)
		var ids []jobs.ID
		for range 100 {
			job, err := c.Submit(ctx, client.Task{Kind: "k"})
			jobstest.Check(t, err)
			ids = append(ids, job.ID)
		}

		stop := serve("bad", time.Millisecond, errors.New("no module"))
		time.Sleep(30 * time.Second)
		stop()
		stop = serve("restarted", time.Millisecond, errors.New("no module"))
		time.Sleep(time.Minute)

		st := status()
		if got := st.AllKinds.SetAsideNames; !slices.Equal(got, []string{"restarted"}) || st.AllKinds.SetAside != 1 {
			t.Errorf("got %d workers set aside, named %v; want the restarted one", st.AllKinds.SetAside, got)
		}
		if len(st.Problems) != 1 || !strings.Contains(st.Problems[0].Text, "restarted") {
			t.Errorf("got problems %+v, want one that names the worker", st.Problems)
		}
		e, err := c.Explain(ctx, ids[len(ids)-1])
		jobstest.Check(t, err)
		if reasons := strings.Join(e.Reasons, " "); !strings.Contains(reasons, "Worker restarted is throttled") {
			t.Errorf("got reasons %q, want the throttled worker", reasons)
		}

		stop()
		serve("restarted", time.Millisecond, nil)
		for _, id := range ids {
			job, err := c.Job(ctx, id, jobs.MaxWait)
			jobstest.Check(t, err)
			if job.Rank != jobs.Completed {
				t.Fatalf("a job is %s, want completed", job.State())
			}
		}
		time.Sleep(5 * time.Second)
		if got := status().Problems; len(got) > 0 {
			t.Errorf("after the repair: got problems %+v, want none", got)
		}
	})
}
