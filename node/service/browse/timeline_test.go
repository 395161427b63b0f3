package browse

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

func (f *fixture) wantAttempts(want api.AttemptCounts) api.Timeline {
	f.t.Helper()
	got := jobstest.Must(f.Timeline(f.alice, api.TimelineQuery{Run: "logs"}))
	if got.Attempts != want {
		f.t.Errorf("attempts = %+v, want %+v", got.Attempts, want)
	}
	return got
}

func TestTimeline_followsChangesOfCachedRun(t *testing.T) {
	f := newFixture(t)
	first := f.submit(5, 0)
	f.wantAttempts(api.AttemptCounts{})
	for range 4 {
		f.work("w", "")
	}
	f.wantAttempts(api.AttemptCounts{Completed: 4})
	f.work("w", "disk full")
	if got := f.wantAttempts(api.AttemptCounts{Completed: 4, Failed: 1}).Failures; len(got) != 1 || got[0].Error != "disk full" || got[0].Retried {
		t.Errorf("failures = %+v, want a failed job", got)
	}
	jobstest.Must(f.act(f.alice, api.ActionRequest{Do: api.DoRetry}, jobs.Filter{}))
	jobstest.Must(f.tasks.Dispatcher.Lease(f.alice, jobs.LeaseQuery{Kind: "gzip", Worker: "w", TTL: time.Second}))
	if got := f.wantAttempts(api.AttemptCounts{Completed: 4, Failed: 1, Running: 1}).Failures; len(got) != 1 || !got[0].Retried {
		t.Errorf("failures = %+v, want a retried job", got)
	}
	f.Store.Leases.TakeOutage() // a commit that was slow in real time must not extend the lease

	for range 10 { // after a larger step the node would extend the lease
		f.now = f.now.Add(time.Second / 4)
		jobstest.Must(0, f.tasks.Step(t.Context()))
	}
	f.wantAttempts(api.AttemptCounts{Completed: 4, Failed: 1, Lost: 1})

	jobstest.Must(f.Act(f.alice, api.ActionRequest{Do: api.DoPurge}, []jobs.ID{first}, jobs.ListQuery{}))
	f.running.Wait()
	f.work("w", "")
	f.wantAttempts(api.AttemptCounts{Completed: 4, Failed: 1, Lost: 1})
	if got := jobstest.Must(f.Timeline(f.bob, api.TimelineQuery{Run: "logs"})); len(got.Bars) > 0 {
		t.Errorf("bob sees %+v", got)
	}

	jobstest.Must(0, f.Commit.Store.Replica.Raise(t.Context(), f.now.Add(-time.Second)))
	if jobstest.Must(f.Commit.Store.JobTable.Expire(t.Context())) == 0 {
		t.Fatal("no job has expired")
	}
	f.wantAttempts(api.AttemptCounts{})
}

func TestTimeline_showsOnlyStartedJobsOfLiveRun(t *testing.T) {
	f := newFixture(t)
	f.submit(3, 0)
	beat := jobs.Invocation{InvocationKey: jobs.InvocationKey{Owner: "alice", Run: "logs~1", ID: "i"}, Kind: "gzip", Worker: "run-x", Total: 3}
	for i := range 3 {
		l := jobstest.Must(f.tasks.Dispatcher.Lease(f.alice, jobs.LeaseQuery{Kind: "gzip", Worker: beat.Worker, TTL: time.Minute}))
		if i < 2 { // the second job waits on the host, and the third for a slot
			beat.Running = append(beat.Running, jobs.StartedJob{ID: l.Job.ID, For: time.Duration(2-i) * time.Second, Host: "h1", Slot: 7})
		}
	}
	jobstest.Must(f.Heartbeat(f.alice, beat))
	if got := f.wantAttempts(api.AttemptCounts{Running: 1}); got.Hosts[0].Name != "h1" || got.Hosts[0].Slots[0] != 7 || got.Bars[0].Seconds != 2 {
		t.Errorf("got %+v, want 2 s in slot 7 of h1", got)
	}
}

// complete adds n completed jobs to alice's run, as if 2,000 slots on 100 hosts had executed them.
func (f *fixture) complete(n int) {
	const slots = 2000
	output := jobstest.Must(f.tasks.Blobs.Receive(f.alice, strings.NewReader("")))
	for ; n > 0; n -= slots {
		orders := make([]jobs.TaskSpec, min(n, slots))
		for i := range orders {
			f.submitted++
			name := fmt.Sprintf("in/%d.log", f.submitted)
			orders[i] = jobs.TaskSpec{ID: jobs.KeyID("", "", name), Owner: "alice", Name: name, Tags: jobs.Tags{Run: "logs~1"}, Action: jobs.Action{Kind: "gzip"}, Worker: "w", TTL: time.Minute}
		}
		var reports []jobs.TaskReport
		for i, o := range jobstest.Must(f.tasks.Dispatcher.Submit(f.alice, orders, jobs.AckDefault)) {
			usage := jobs.Usage{Host: fmt.Sprint("node", i%100), Slot: i/100 + 1, CPUSeconds: 3.5, MaxRSSBytes: 64 << 20}
			reports = append(reports, jobs.TaskReport{Ticket: o.Ticket, Output: output, Usage: usage})
		}
		f.now = f.now.Add(4 * time.Second)
		jobstest.Must(f.tasks.Dispatcher.Report(f.alice, reports))
	}
}

// BenchmarkTimeline measures a request for a run of 100,000 jobs: the first, one while jobs end, and one after the run.
func BenchmarkTimeline(b *testing.B) {
	f := newFixture(b)
	f.complete(100_000)
	for _, bc := range []struct {
		name   string
		before func()
	}{{"first", func() { clear(f.timelines.runs) }}, {"active", func() { f.complete(100) }}, {"finished", func() {}}} {
		b.Run(bc.name, func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				bc.before()
				b.StartTimer()
				text := jobstest.Must(json.Marshal(jobstest.Must(f.Timeline(f.alice, api.TimelineQuery{Run: "logs"}))))
				b.ReportMetric(float64(len(text)), "response-bytes")
			}
		})
	}
}

func TestTimelineCache_floodEvictsOnlyTheCallersRuns(t *testing.T) {
	var c timelineCache
	kept := c.get(timelineKey{"bob", "r"}, "bob")
	for i := range 100 {
		c.get(timelineKey{"ann", string(rune('a' + i))}, "ann")
	}
	if want := maxTimelines.Share("ann") + 1; len(c.runs) != want || c.get(timelineKey{"bob", "r"}, "bob") != kept {
		t.Errorf("the cache has %d runs, want %d including bob's", len(c.runs), want)
	}
}
