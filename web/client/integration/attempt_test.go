package integration

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

func TestLeased_describesTheAttempt(t *testing.T) {
	c := newNodeClient(t)
	const group, label = "acct 7+ü%", "a/b"
	submitToK(t, c, client.Task{Retries: 3, Group: group, Label: label})
	check := func(job *client.Taken, err error, attempt int) {
		t.Helper()
		if err != nil || job == nil {
			t.Fatalf("no job: %v", err)
		}
		t.Cleanup(job.Close)
		if job.Attempt != attempt || *job.RetriesLeft != 3 || job.Group != group || job.Label != label {
			t.Fatalf("got %+v with %d retries left, want attempt %d", job.Leased, *job.RetriesLeft, attempt)
		}
	}
	for _, isUnstarted := range []bool{true, false} {
		job, err := c.Take(t.Context(), "k", client.WorkOptions{})
		check(job, err, 1)
		if isUnstarted {
			job.Lease.SetUnstarted()
		}
		for range 2 { // a report may be resent
			if err := job.Lease.HandBack(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
	batch, err := c.TakeBatch(t.Context(), "k", client.WorkOptions{}, 1)
	if len(batch) != 1 {
		t.Fatalf("no job: %v", err)
	}
	check(batch[0], err, 2)
}

func TestReportOwn_marksOnlyUnstartedReleases(t *testing.T) {
	c := newNodeClient(t)
	attempts := map[string]int{"unstarted": 1, "started": 2, "unstarted too": 1}
	for name := range attempts {
		submitToK(t, c, client.Task{Name: name})
	}
	for round := range 2 {
		batch, err := c.TakeBatch(t.Context(), "k", client.WorkOptions{}, len(attempts))
		if len(batch) != len(attempts) {
			t.Fatalf("got %d jobs: %v", len(batch), err)
		}
		var reports []client.OwnReport
		for _, job := range batch {
			if round == 1 && job.Attempt != attempts[job.Name] {
				t.Errorf("%s: attempt %d, want %d", job.Name, job.Attempt, attempts[job.Name])
			}
			if strings.HasPrefix(job.Name, "unstarted") {
				job.Lease.SetUnstarted()
			}
			reports = append(reports, client.OwnReport{Lease: job.Lease, IsReleased: true})
		}
		if _, err := c.ReportOwn(t.Context(), reports); err != nil {
			t.Fatal(err)
		}
	}
}

func TestServe_releasedPrefetchKeepsItsPlaceAndFirstAttempt(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		var ids []jobs.ID
		for range 60 {
			ids = append(ids, submitToK(t, c, client.Task{}))
		}
		next := 0
		startServe(t, c, client.ServeOptions{Concurrency: 1}, func(_ context.Context, _ io.Reader, job client.Leased) (io.Reader, error) {
			if job.ID != ids[next] {
				t.Errorf("job %s runs in the place of number %d", job.ID, next)
			}
			next++
			if job.Attempt != 1 {
				t.Errorf("job %s first runs as attempt %d", job.ID, job.Attempt)
			}
			if job.ID == ids[30] {
				time.Sleep(300 * time.Millisecond) // longer than a prefetched job waits
			}
			return nil, nil
		})
		for _, id := range ids {
			awaitView(t, c, id, isCompleted)
		}
	})
}
