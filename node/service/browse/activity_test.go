package browse

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

func TestActivity_countsTheJobsOfEachStep(t *testing.T) {
	f := newFixture(t)
	f.submit(1, 0)
	f.work("w", "") // ends in the day, but before the hour
	f.now = f.now.Truncate(time.Hour).Add(2 * time.Hour)
	began := f.now
	f.submit(4, 0)
	for _, failure := range []string{"", "", "broken", ""} { // one begins every 64 s
		f.work("w", failure)
	}

	hour := jobstest.Must(f.Activity(f.alice, "gzip", time.Hour, time.Minute))
	want := api.Period{At: hour.Steps[0].At, Completed: 3, Failed: 1, FailedAttempts: 1, Wait: &api.Quantiles{Median: 64, P95: 192}, Duration: &api.Quantiles{Median: 4, P95: 4}}
	if !reflect.DeepEqual(hour.Total, want) || hour.Sampled {
		t.Errorf("the hour has %+v with waits of %+v, want %+v", hour.Total, hour.Total.Wait, want)
	}
	for _, p := range hour.Steps {
		minute := p.At.Sub(began) / time.Minute
		want := map[time.Duration][2]int64{0: {1, 0}, 1: {1, 0}, 2: {0, 1}, 3: {1, 0}}[minute]
		if got := [2]int64{p.Completed, p.Failed}; got != want {
			t.Errorf("minute %d has %v completed and failed jobs, want %v", minute, got, want)
		}
	}
	if day := jobstest.Must(f.Activity(f.alice, "gzip", 24*time.Hour, time.Hour)); day.Total.Completed != 4 {
		t.Errorf("the day has %d completed jobs, want 4", day.Total.Completed)
	}
	if other := jobstest.Must(f.Activity(f.bob, "gzip", time.Hour, time.Minute)).Total; other.Completed+other.Failed > 0 {
		t.Errorf("another client sees %+v", other)
	}
}

func TestActivity_listsDelayedJobsWhoseDelayIsNoWait(t *testing.T) {
	f := newFixture(t)
	retried := f.submit(1, 1)
	l := jobstest.Must(f.tasks.Dispatcher.Lease(f.alice, jobs.LeaseQuery{Kind: "gzip", Worker: "w", TTL: time.Minute}))
	jobstest.Must(f.tasks.Dispatcher.Report(f.alice, []jobs.TaskReport{{Ticket: l.Ticket, Error: "busy"}}))
	var orders []jobs.TaskSpec
	for i, name := range []string{"late", "soon"} {
		runAt := f.now.Add(time.Duration(20-10*i) * time.Minute)
		orders = append(orders, jobs.TaskSpec{ID: jobs.ID{9, byte(i)}, Owner: "alice", Name: name, RunAt: runAt, Action: jobs.Action{Kind: "gzip"}})
	}
	jobstest.Must(f.tasks.Dispatcher.Submit(f.alice, orders, jobs.AckDefault))

	a := jobstest.Must(f.Activity(f.alice, "gzip", time.Hour, time.Minute))
	if len(a.Scheduled) != 2 || a.Scheduled[0].Name != "soon" || !a.Scheduled[0].RunAt.Equal(orders[1].RunAt) {
		t.Errorf("scheduled: %+v, want soon and late", a.Scheduled)
	}
	if len(a.Retrying) != 1 || a.Retrying[0].ID != retried.String() || a.Retrying[0].Error != "busy" {
		t.Errorf("retrying: %+v, want the job that was busy", a.Retrying)
	}
	if other := jobstest.Must(f.Activity(f.bob, "gzip", time.Hour, time.Minute)); len(other.Scheduled)+len(other.Retrying) > 0 {
		t.Errorf("another client sees %+v and %+v", other.Scheduled, other.Retrying)
	}

	f.now = orders[1].RunAt
	jobstest.Must(0, f.tasks.Step(t.Context()))
	f.work("w", "")
	f.work("w", "")
	if wait := jobstest.Must(f.Activity(f.alice, "gzip", time.Hour, time.Minute)).Total.Wait; wait.P95 != 64 {
		t.Errorf("the longest wait is %v s, want the 64 s since the job was due", wait.P95)
	}
}

func TestActivity_samplesOnlyTheNumerousJobs(t *testing.T) {
	tier.Long(t)
	f := newFixture(t)
	const batch = 250
	complete := func(n int) {
		for range n / batch {
			f.submit(batch, 0)
			var reports []jobs.TaskReport
			for _, l := range jobstest.Must(f.tasks.Dispatcher.LeaseMany(f.alice, jobs.LeaseQuery{Kind: "gzip", Worker: "w", TTL: time.Minute, Max: batch})) {
				reports = append(reports, jobs.TaskReport{Ticket: l.Ticket, Output: jobstest.Must(f.tasks.Blobs.Receive(f.alice, strings.NewReader("")))})
			}
			jobstest.Must(f.tasks.Dispatcher.Report(f.alice, reports))
		}
	}
	const many = store.MaxEnds + 2*batch
	complete(many)
	f.submit(1, 0)
	f.work("w", "broken")
	f.now = f.now.Add(2 * time.Hour)
	complete(batch)

	day := jobstest.Must(f.Activity(f.alice, "gzip", 24*time.Hour, time.Hour))
	if got := day.Total.Completed; !day.Sampled || got < many*97/100 || got > many*105/100 || day.Total.Failed != 1 {
		t.Errorf("the day has %+v, sampled: %v; want a sample of %d jobs, and exactly 1 failure", day.Total, day.Sampled, many+batch)
	}
	if hour := jobstest.Must(f.Activity(f.alice, "gzip", time.Hour, time.Minute)); hour.Sampled || hour.Total.Completed != batch {
		t.Errorf("the hour has %+v, sampled: %v; want exactly %d jobs", hour.Total, hour.Sampled, batch)
	}
}

func TestInferTemplate(t *testing.T) {
	job := func(line string) *store.NamedAction {
		words := strings.Split(line, "|")
		j := &store.NamedAction{Name: words[0], Action: jobs.Action{Kind: words[1]}}
		for _, arg := range words[2:] {
			j.Action.Args = append(j.Action.Args, jobs.Arg(arg))
		}
		return j
	}
	for _, tc := range [][3]string{ // the name and the words of two jobs, and the template
		{"a|gzip|-9", "b|gzip|-9", "gzip|-9"},
		{"in/a.wav|lame|in/a.wav|out/a.mp3", "in/ab.wav|lame|in/ab.wav|out/ab.mp3", "lame|{}|out/{/.}.mp3"},
		{"0|sh|-c|sleep 0; expr 2 / 0", "2|sh|-c|sleep 2; expr 2 / 2", "sh|-c|sleep {}; expr 2 / {}"},
		{"|fit|--rate=ä|1|2|-v", "|fit|--rate=ö|3|4|-v", "fit|--rate=…|…|-v"},
		{"|rm|a", "b|rm|a|b", "rm|a|…"},
	} {
		if got := strings.Join(inferTemplate(job(tc[0]), job(tc[1])), "|"); got != tc[2] {
			t.Errorf("%s and %s give %s, want %s", tc[0], tc[1], got, tc[2])
		}
	}
}

func TestAttempts_ofAnOpenJobAreCountedOnce(t *testing.T) {
	f := newFixture(t)
	f.submit(1, 10)
	for _, r := range []*jobs.TaskReport{
		{Error: "refused"},
		{Back: true},
		{Back: true, RetryAfter: time.Second},
		nil, // the lease expires
		{Error: "refused"},
		{Error: "refused", RetryAfter: time.Hour},
	} {
		l := jobstest.Must(f.tasks.Dispatcher.Lease(f.alice, jobs.LeaseQuery{Kind: "gzip", Worker: "w", TTL: time.Second}))
		if r != nil {
			r.Ticket = l.Ticket
			jobstest.Must(f.tasks.Dispatcher.Report(f.alice, []jobs.TaskReport{*r}))
		}
		f.now = f.now.Add(time.Minute)
		jobstest.Must(0, f.Store.Leases.ExpireLeases(t.Context(), f.now))
	}

	want := jobs.AttemptStats{Failed: 3, Lost: 1, Snoozed: 1}
	want.Buckets[0] = 3
	if got := f.Store.TaskTable.Kind("gzip").Attempts; got != want {
		t.Errorf("the store has counted %+v, want %+v", got, want)
	}
	if got := jobstest.Must(f.Activity(f.alice, "gzip", time.Hour, time.Minute)).Total; got.FailedAttempts != 4 || got.Failed != 0 {
		t.Errorf("the hour has %+v, want 4 failed attempts and no failed job", got)
	}
	if k := jobstest.Must(f.Kinds(f.alice, jobs.Filter{}, 10)).Kinds[0]; k.Retrying != 1 || k.FailedAttempts != 3 {
		t.Errorf("the kind has %d retrying jobs after %d failures, want 1 after 3", k.Retrying, k.FailedAttempts)
	}
	if n := jobstest.Must(f.Kinds(f.alice, jobs.Filter{}, 1)).Retrying; n != 1 {
		t.Errorf("all kinds have %d retrying jobs, want 1", n)
	}
	if other := jobstest.Must(f.Activity(f.bob, "gzip", time.Hour, time.Minute)).Total; other.FailedAttempts > 0 {
		t.Errorf("another client sees %+v", other)
	}
}
