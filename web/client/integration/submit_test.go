package integration

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

// submitters are the ways to submit one program job without leasing it.
var submitters = map[string]func(context.Context, *client.Client, client.Task) (jobs.ID, error){
	"Submit": func(ctx context.Context, c *client.Client, task client.Task) (jobs.ID, error) {
		v, err := c.Submit(ctx, task)
		return v.ID, err
	},
	"Batch": func(ctx context.Context, c *client.Client, task client.Task) (id jobs.ID, err error) {
		for s, batchErr := range c.Batch(ctx, slices.Values([]client.Submission{{Task: &task}}), jobs.AckDefault) {
			id, err = s.ID, cmp.Or(batchErr, s.Err)
		}
		return id, err
	},
	"SubmitOwnBatch": func(ctx context.Context, c *client.Client, task client.Task) (jobs.ID, error) {
		owned, err := c.SubmitOwnBatch(ctx, []client.Task{task}, "", 0)
		if err != nil {
			return jobs.ID{}, err
		}
		return owned[0].ID, owned[0].Err
	},
}

func inputOf(t *testing.T, c *client.Client, id jobs.ID) string {
	t.Helper()
	var input strings.Builder
	if err := c.Input(t.Context(), id, &input); err != nil {
		t.Fatal(err)
	}
	return input.String()
}

func TestSubmit_everyWaySendsInputKeyAndDelay(t *testing.T) {
	c := newNodeClient(t)
	for name, submit := range submitters {
		task := client.Task{Kind: "k", Key: name, Input: client.Bytes([]byte("in")), Env: map[string]string{"A": "b"}, Delay: time.Hour}
		id, err := submit(t.Context(), c, task)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if got := inputOf(t, c, id); got != "in" {
			t.Errorf("%s stored the input %q", name, got)
		}
		v, err := c.Submit(t.Context(), task)
		if err != nil || v.ID != id || time.Until(v.Task.RunAt) < 50*time.Minute {
			t.Errorf("%s: the same key gives %+v, %v, want job %s in an hour", name, v, err, id)
		}
	}
}

// With curl, the options are in the query. A key must give the same job either way.
func TestSubmit_repeatsAJobSentInTheQuery(t *testing.T) {
	c := newNodeClient(t)
	for _, input := range []string{"", "in"} {
		task := client.Task{Kind: "k", Key: "key-" + input, Args: []string{"<&>", "\xff", ""}, Priority: 3, Needs: client.Needs{Timeout: time.Second}}
		if input != "" {
			task.Input = client.Bytes([]byte(input))
		}
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, c.URLs[0]+"/v1/jobs?kind=k&arg=%3C%26%3E&arg=%FF&arg=&priority=3&timeout=1s", strings.NewReader(input))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/octet-stream")
		req.Header.Set(api.HeaderIdempotencyKey, task.Key)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		for name, submit := range submitters {
			id, err := submit(t.Context(), c, task)
			if want := resp.Header.Get("Location"); err != nil || "/v1/jobs/"+id.String() != want {
				t.Errorf("%s with input %q = %s, %v, want %s", name, input, id, err, want)
			}
		}
	}
}

func TestSubmit_invalidOptionIsRefusedByName(t *testing.T) {
	c := newNodeClient(t)
	for member, task := range map[string]client.Task{
		"kind":    {},
		"group":   {Kind: "k", Group: "\xff"},
		"delay":   {Kind: "k", Delay: 2 * jobs.MaxDelay},
		"headers": {Kind: "k", Headers: map[string]string{"a": "\xff"}},
		"run_at":  {Kind: "k", RunAt: time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)},
	} {
		for name, submit := range submitters {
			if _, err := submit(t.Context(), c, task); jobs.CodeOf(err) != jobs.CodeInvalid || !strings.HasPrefix(err.Error(), member+": ") {
				t.Errorf("%s with an invalid %s = %v", name, member, err)
			}
		}
	}
}

func TestSubmitOwn_refusesToLeaseADelayedJob(t *testing.T) {
	c := newNodeClient(t)
	task := client.Task{Kind: "k", Key: "key", Delay: time.Hour}
	if _, _, err := c.SubmitOwn(t.Context(), task, "w", time.Minute); jobs.CodeOf(err) != jobs.CodeInvalid {
		t.Errorf("SubmitOwn = %v, want a refusal", err)
	}
	owned, err := c.SubmitOwnBatch(t.Context(), []client.Task{task}, "w", time.Minute)
	if err != nil || jobs.CodeOf(owned[0].Err) != jobs.CodeInvalid {
		t.Errorf("SubmitOwnBatch = %+v, %v, want a refusal", owned, err)
	}
}

func TestSubmit_sendsAnInputThatReportsNoSize(t *testing.T) {
	c := newNodeClient(t)
	procFile := func() (io.ReadCloser, int64, error) { return io.NopCloser(strings.NewReader("in")), 0, nil }
	id := submitToK(t, c, client.Task{Input: procFile})
	if got := inputOf(t, c, id); got != "in" {
		t.Errorf("the input is %q", got)
	}
}

func TestBatch_keyAndAckOfATemplateAreIgnored(t *testing.T) {
	c := newNodeClient(t)
	template := &client.Task{Kind: "k", Key: "key", Ack: jobs.AckBoth}
	batch := []client.Submission{{Task: template, Data: []byte("1")}, {Task: template, Data: []byte("2")}}
	for s, err := range c.Batch(t.Context(), slices.Values(batch), jobs.AckDefault) {
		if err != nil || s.Err != nil || s.Existed {
			t.Errorf("Batch yields %+v, %v, want a new job", s, err)
		}
	}
}

func TestBatch_jobThatCannotBeSentFailsOnlyItselfAndItsGroup(t *testing.T) {
	c := newNodeClient(t)
	missing := client.File(filepath.Join(t.TempDir(), "missing"))
	batch := []client.Submission{
		{Task: &client.Task{Kind: "k", Group: "g", Input: missing}},
		{Task: &client.Task{Kind: "k", Group: "g"}},
		{Task: &client.Task{Kind: "k", Ack: jobs.AckBoth}},
		{Task: &client.Task{Kind: "k", Group: "h", Input: missing}, Data: []byte("data"), Priority: 3},
	}
	var errs []error
	for s, err := range c.Batch(t.Context(), slices.Values(batch), jobs.AckDefault) {
		if err != nil {
			t.Fatal(err)
		}
		errs = append(errs, s.Err)
	}
	if !errors.Is(errs[0], os.ErrNotExist) || jobs.CodeOf(errs[1]) != jobs.CodeConflict || jobs.CodeOf(errs[2]) != jobs.CodeInvalid || errs[3] != nil {
		t.Errorf("the outcomes are %q", errs)
	}
	stored, err := c.Jobs(t.Context(), jobs.ListQuery{})
	if err != nil || len(stored.Jobs) != 1 {
		t.Fatalf("Jobs = %+v, %v, want only the last job", stored, err)
	}
	if job := stored.Jobs[0]; job.Priority != 3 || inputOf(t, c, job.ID) != "data" {
		t.Errorf("the job is %+v, want the Priority and the Data of the submission", job)
	}
}
