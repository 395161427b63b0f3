package browse

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// finish submits a job for each of failures, and ends its first attempt with that error. An empty error means success.
// The jobs are otherwise like o.
func (f *fixture) finish(o jobs.TaskSpec, worker string, failures ...string) {
	var orders []jobs.TaskSpec
	for range failures {
		f.submitted++
		o.ID = jobs.ID{byte(f.submitted >> 8), byte(f.submitted)}
		orders = append(orders, o)
	}
	ctx := f.t.Context()
	jobstest.Must(f.tasks.Dispatcher.Submit(ctx, orders, jobs.AckDefault))
	var reports []jobs.TaskReport
	for _, failure := range failures {
		lease := jobstest.Must(f.tasks.Dispatcher.Lease(ctx, jobs.LeaseQuery{Kind: o.Action.Kind, Worker: worker, TTL: time.Hour}))
		r := jobs.TaskReport{Ticket: lease.Ticket, Error: failure}
		if failure == "" {
			r.Output = jobstest.Must(f.tasks.Blobs.Receive(ctx, strings.NewReader("out")))
		}
		reports = append(reports, r)
	}
	for _, outcome := range jobstest.Must(f.tasks.Dispatcher.Report(ctx, reports)) {
		jobstest.Must(0, outcome.Err)
	}
	f.now = f.now.Add(time.Millisecond)
}

// numbered returns n strings that consist of prefix and a number.
func numbered(prefix string, n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprint(prefix, i))
	}
	return all
}

func ofKind(kind string) jobs.TaskSpec { return jobs.TaskSpec{Action: jobs.Action{Kind: kind}} }

func BenchmarkFailures(b *testing.B) {
	f := newFixture(b)
	since := f.now
	failures := append(numbered("ConnectionError: cannot reach 'db.internal' with errno ", 10), "")
	for _, kind := range numbered("kind", 20) {
		f.finish(ofKind(kind), "w", slices.Repeat(failures, 50)...)
	}
	for name, filter := range map[string]jobs.Filter{"all": {}, "since": {Since: since}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				jobstest.Must(f.Failures(b.Context(), filter, 20))
			}
		})
	}
}

// Each job of an error and kind has its own worker, so the workers in the response count the jobs that were read.
func TestFailures_readsABoundedNumberOfJobs(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	f := newFixture(t)
	const errors, kinds, each = 10, 20, 6
	for _, worker := range numbered("w", each) {
		for _, kind := range numbered("kind", kinds) {
			f.finish(ofKind(kind), worker, numbered("exit ", errors)...)
		}
	}
	read := 0
	for _, failure := range jobstest.Must(f.Failures(t.Context(), jobs.Filter{}, errors)).Failures {
		for _, k := range failure.ByKind {
			read += len(k.Workers)
			if k.Jobs != each || !slices.Contains(k.Workers, "w5") {
				t.Fatalf("%s: %+v, want %d jobs and the worker of the latest", failure.ErrorKey, k, each)
			}
		}
	}
	if read != 1000 {
		t.Errorf("read %d jobs, want 1000", read)
	}
	one := jobstest.Must(f.Failures(t.Context(), jobs.Filter{Kind: "kind0"}, 1)).Failures[0]
	if len(one.Workers) != each {
		t.Errorf("a narrow request has the workers %q, want all %d", one.Workers, each)
	}
}

func TestFailures_sinceSelectsCountsAndExamples(t *testing.T) {
	m := newFilterModel(t, rand.New(rand.NewPCG(79, 0)))
	const before, after = `{"error":{"message":"card expired"}}`, `{"error":{"message":"invalid API key"}}`
	fail := func(failures ...string) {
		for retries := range 2 {
			m.finish(jobs.TaskSpec{Action: jobs.Action{Kind: "charge"}, Retries: retries}, "w", failures...)
		}
		m.submitted++
		hashJob := jobs.Job{ID: jobs.ID{9, byte(m.submitted)}, V1: jobs.Value{1}, Iterations: 9}
		jobstest.Must(m.Queue.Enqueue(t.Context(), []jobs.Job{hashJob}, jobs.AckDefault))
		jobstest.Must(m.Commit.Update(t.Context(), []jobs.ID{hashJob.ID}, jobs.AckDefault, func(_ int, j jobs.Job, at store.Clock) (jobs.Job, bool) {
			return j.Fail(failures[0], at())
		}, nil))
		m.now = m.now.Add(time.Millisecond)
	}
	fail(before, before, before, "timeout")
	deployed := m.now.Format(time.RFC3339Nano)
	fail(after, after)

	for _, c := range []struct {
		filter api.JobFilter
		want   []string
	}{
		{api.JobFilter{Since: deployed}, []string{"2 charge " + after, "1 sha512 " + after}},
		{api.JobFilter{Since: deployed, State: "retrying"}, []string{"2 charge " + after}},
		{api.JobFilter{Since: deployed, Error: "expired"}, nil},
		{api.JobFilter{Error: "expired"}, []string{"3 charge " + before, "1 sha512 " + before}},
		{api.JobFilter{Error: "timeout"}, []string{"1 charge timeout"}},
	} {
		var list api.FailureList
		status := m.request("GET", "/v1/failures?"+queryOf(c.filter), nil, &list)
		var got []string
		for _, failure := range list.Failures {
			for _, k := range failure.ByKind {
				got = append(got, fmt.Sprint(k.Jobs, " ", k.Kind, " ", k.ExampleError))
			}
			if failure.ExampleError != failure.ByKind[0].ExampleError {
				t.Errorf("%s: the example %q is not that of the most frequent kind", queryOf(c.filter), failure.ExampleError)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: status %d, %q; want %q", queryOf(c.filter), status, got, c.want)
		}
	}
}

func TestFailures_foldedCauseHasAVerdictAndIsFoundFromAJob(t *testing.T) {
	f := newFixture(t)
	var id jobs.ID
	for _, user := range strings.Fields("ann bob cem dee eve fay") {
		id = f.submit(1, 1)
		f.work("w1", "no user '"+user+"'")
		f.work("w2", "no user '"+user+"'")
	}

	d := jobstest.Must(f.Details(f.alice, new(jobstest.Must(f.Queue.Job(f.alice, id, 0)))))
	similar := jobs.Filter{ErrorKeys: []string{d.ErrorKey, d.FoldedErrorKey}}
	l := jobstest.Must(f.Failures(f.alice, similar, 10)).Failures
	if len(l) != 1 || l[0].ErrorKey != d.FoldedErrorKey || l[0].Jobs != 6 || l[0].Verdict != api.VerdictFiles {
		t.Errorf("failures = %+v, want 6 bad inputs with the key %q", l, d.FoldedErrorKey)
	}
}

func TestFailures_listsANewCauseAmongMoreFrequentOnes(t *testing.T) {
	f := newFixture(t)
	for i, cause := range numbered("exit ", 6) {
		f.finish(ofKind("mail"), "w", slices.Repeat([]string{cause}, 8-i)...)
	}
	f.finish(ofKind("mail"), "w", "new")
	f.finish(ofKind("mail"), "w", "exit 3") // an old cause that continues

	for limit, want := range map[int][]string{
		1: {"exit 0"},
		3: {"exit 0", "exit 1", "new"},
		4: {"exit 0", "exit 1", "exit 5", "new"},
		7: {"exit 0", "exit 1", "exit 2", "exit 3", "exit 4", "exit 5", "new"},
	} {
		list := jobstest.Must(f.Failures(t.Context(), jobs.Filter{}, limit))
		var got []string
		for _, failure := range list.Failures {
			got = append(got, failure.ErrorKey)
		}
		if !slices.Equal(got, want) || list.More != (limit < 7) {
			t.Errorf("limit %d: got %q, more %v; want %q", limit, got, list.More, want)
		}
	}
}
