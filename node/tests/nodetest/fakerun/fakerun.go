// Package fakerun sends a node the requests of "workmanager run", for tests.
package fakerun

import (
	"fmt"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

// Run is a run over 25 lines, of which some are submitted and leased. Its jobs have the kind "nap".
type Run struct {
	Client *client.Client
	Beat   api.RunHeartbeat // the next heartbeat
	Owned  []client.Owned   // the submitted jobs

	tb testing.TB
}

// Start sends the first heartbeat of a run, and submits some of its jobs.
func Start(tb testing.TB, c *client.Client, tag string, submitted int) *Run {
	tb.Helper()
	r := &Run{tb: tb, Client: c, Beat: api.RunHeartbeat{
		Run: tag, Invocation: "first", Kind: "nap", Label: "night", Worker: "run-host", Slots: 2, Total: 25, Program: "./bin/nap", Stdin: api.StdinLine,
	}}

	r.Send()
	r.Submit(submitted)
	time.Sleep(time.Millisecond) // so that the attempts have a duration
	return r
}

// Submit submits and leases the jobs of the next lines.
func (r *Run) Submit(count int) {
	r.tb.Helper()
	for range count {
		name := fmt.Sprint("line", len(r.Owned))
		task := client.Task{Kind: "nap", Name: name, Key: r.Beat.Run + name, Run: r.Beat.Run, Label: "night", OutputName: "a.out", Retries: -1, Needs: client.Needs{Arch: jobs.NoArch}}

		owned, err := r.Client.SubmitOwnBatch(r.tb.Context(), []client.Task{task}, "run-host", time.Hour)
		r.check(err)
		r.check(owned[0].Err)
		r.Owned = append(r.Owned, owned...)
	}
}

// Send sends a heartbeat in which the given jobs have run for 40 s.
func (r *Run) Send(running ...int) api.RunControl {
	r.tb.Helper()
	r.Beat.Running = nil
	for _, i := range running {
		r.Beat.Running = append(r.Beat.Running, api.RunningJob{ID: r.Owned[i].ID.String(), Seconds: 40})
	}

	control, err := r.Client.Heartbeat(r.tb.Context(), r.Beat)
	r.check(err)
	return control
}

// Report reports the end of job i, and returns the node's refusal of that report, if any.
func (r *Run) Report(i int, report client.OwnReport) error {
	r.tb.Helper()
	report.Lease = r.Owned[i].Lease
	refusals, err := r.Client.ReportOwn(r.tb.Context(), []client.OwnReport{report})
	r.check(err)
	return refusals[0]
}

func (r *Run) check(err error) {
	r.tb.Helper()
	if err != nil {
		r.tb.Fatal(err)
	}
}
