package integration

import (
	"context"
	"io"
	"slices"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/client"
)

func TestSubmit_ofAHandlerDependsOnItsJob(t *testing.T) {
	const ok, refused = jobs.Code(""), jobs.CodeParentEnded
	for _, tc := range []struct {
		name              string
		isCancelled       bool
		isPurged          bool
		inGroup, anyOther jobs.Code
	}{
		{"running", false, false, ok, ok},
		{"cancelled", true, false, refused, ok},
		{"purged", true, true, refused, refused},
	} {
		t.Run(tc.name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, c *client.Client) {
				contexts, checked := make(chan context.Context), make(chan struct{})
				id := submitToK(t, c, client.Task{Group: "g", Parallel: true})
				stop := startServe(t, c, client.ServeOptions{}, func(ctx context.Context, _ io.Reader, _ client.Leased) (io.Reader, error) {
					contexts <- context.WithoutCancel(ctx)
					<-checked
					return nil, nil
				})
				ctx := <-contexts
				if tc.isCancelled {
					jobstest.Must(c.Cancel(t.Context(), id, tc.isPurged, jobs.AckDefault))
				}

				var got []jobs.Code
				member := client.Task{Kind: "next", Group: "g", Parallel: true}
				tasks := []client.Task{member, {Kind: "next", Group: "other"}, {Kind: "next", Input: client.Bytes([]byte("x"))}}
				var batch []client.Submission
				for _, task := range tasks {
					_, err := c.Submit(ctx, task)
					got = append(got, jobs.CodeOf(err))
					batch = append(batch, client.Submission{Task: &task})
				}
				for line, err := range c.Batch(ctx, slices.Values(batch), jobs.AckDefault) {
					jobstest.Check(t, err)
					got = append(got, jobs.CodeOf(line.Err))
				}
				_, _, err := c.Enqueue(ctx, client.Bytes([]byte("x")), 2, client.EnqueueOptions{})
				got = append(got, jobs.CodeOf(err))

				want := []jobs.Code{tc.inGroup, tc.anyOther, tc.anyOther, tc.inGroup, tc.anyOther, tc.anyOther, tc.anyOther}
				if !slices.Equal(got, want) {
					t.Errorf("got the codes %q, want %q", got, want)
				}

				close(checked)
				stop()
				if _, err := c.Submit(ctx, member); err != nil {
					t.Errorf("after the handler has returned: %v", err)
				}
			})
		})
	}
}

func TestPurgeLabel_erasesErrorsAndRetiresKeys(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		ctx := t.Context()
		failByArgument(t, c)
		photo := client.Task{Kind: "k", Key: "photo", Label: "ann", Args: []string{"no file ann.jpg"}, Retries: -1}
		ofRun := client.Task{Kind: "k", Key: "line", Label: "ann", Run: "ann~0123abcd"}
		for _, task := range []client.Task{photo, ofRun, {Kind: "k", Label: "bob"}} {
			jobstest.Must(c.Job(ctx, submitToK(t, c, task), jobs.MaxWait))
		}
		id := submitToK(t, c, photo)

		if _, err := c.PurgeLabel(ctx, ""); jobs.CodeOf(err) != jobs.CodeInvalid {
			t.Errorf("an empty label: got %v, want a refusal", err)
		}
		for _, want := range []int64{2, 0} {
			if got := jobstest.Must(c.PurgeLabel(ctx, "ann")); got != want {
				t.Errorf("got %d purged jobs, want %d", got, want)
			}
		}

		if v := jobstest.Must(c.Job(ctx, id, 0)); !v.Purged || v.Rank != jobs.Failed || v.Err != "" {
			t.Errorf("got a %s job with the error %q, want a purged failure without one", v.State(), v.Err)
		}
		if got, want := jobstest.Must(c.Explain(ctx, id)).Text, "Failed, and purged with its error."; got != want {
			t.Errorf("got the explanation %q, want %q", got, want)
		}
		_, err := c.Submit(ctx, photo)
		if want := "this Idempotency-Key was already used for job " + id.String() + ", which was purged; use a new key for new work"; jobs.CodeOf(err) != jobs.CodeConflict || err.Error() != want {
			t.Errorf("the purged key: got %v, want %s", err, want)
		}
		if v, err := c.Submit(ctx, ofRun); err != nil || !v.Purged {
			t.Errorf("the purged key of a run: got %v, want the purged job", err)
		}
	})
}
