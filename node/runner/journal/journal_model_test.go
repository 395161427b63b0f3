package journal

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// model is what a run without --key must remember: a job stays until an invocation that has it finishes.
type model struct {
	*testing.T
	rng   *rand.Rand
	state string
	live  []*modelInvocation
	jobs  map[string]modelJob // the remembered jobs
	// attempts numbers all attempts. A record has its number as Generation.
	attempts int
}

type modelJob struct {
	state   State
	attempt int
	writer  *modelInvocation
}

type modelInvocation struct {
	*Journal
	running map[string]Record
	seen    map[string]bool // the jobs that the invocation has run or reused
	taken   map[string]bool // those of them that had a record
}

var modelJobs = []string{"a", "b", "c", "d"}

func TestJournal_matchesModel(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	for seed := range uint64(tier.Repeats(2, 12)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m := &model{T: t, rng: rand.New(rand.NewPCG(seed, 0)), state: t.TempDir(), jobs: map[string]modelJob{}}
			for range 150 {
				m.step()
				m.compare()
			}
		})
	}
}

func (m *model) step() {
	if len(m.live) == 0 || len(m.live) < 3 && m.rng.IntN(6) == 0 {
		m.begin()
		return
	}
	inv := m.live[m.rng.IntN(len(m.live))]
	name := modelJobs[m.rng.IntN(len(modelJobs))]
	_, isRunning := inv.running[name]
	switch n := m.rng.IntN(20); {
	case n < 3 && len(inv.running) == 0:
		m.finish(inv)
	case n == 3:
		m.Logf("%s closes", inv.Writer.Name)
		jobstest.Check(m, inv.Close(KeepRecords))
		m.end(inv)
	case n == 4:
		m.Logf("%s is killed in the middle of a record", inv.Writer.Name)
		frame := appendRecord(nil, &Record{Job: hashOf(name), State: Done, Revision: 1 << 20})
		jobstest.Check(m, inv.Writer.write(frame[:m.rng.IntN(len(frame))]), inv.Writer.live.Close())
		m.end(inv)
	case isRunning:
		m.record(inv, name, []State{Done, Done, Failed}[m.rng.IntN(3)])
		delete(inv.running, name)
	case !inv.seen[name]:
		m.start(inv, name)
	}
}

func (m *model) end(inv *modelInvocation) {
	m.live = slices.DeleteFunc(m.live, func(other *modelInvocation) bool { return other == inv })
}

func (m *model) isRunning(name string) bool {
	return slices.ContainsFunc(m.live, func(inv *modelInvocation) bool { return inv.running[name].State != 0 })
}

// begin starts an invocation, which may have --fresh for the whole run or for one job.
func (m *model) begin() {
	j, err := Open(m.state, testRun, testRun)
	jobstest.Check(m, err)
	fresh := m.rng.IntN(8)
	if fresh == 0 {
		name := j.Name
		isDiscarded, err := j.Discard(KeepRecords)
		if jobstest.Check(m, err); isDiscarded != (len(m.live) == 0) || isDiscarded == (j.Name == name) {
			m.Fatalf("Discard gives %v with %d live invocations", isDiscarded, len(m.live))
		}
		if isDiscarded {
			clear(m.jobs)
		}
	}
	jobstest.Check(m, j.Begin(Invocation{}))
	m.Cleanup(j.Writer.Close)
	m.Logf("%s begins (%d)", j.Writer.Name, fresh)
	if fresh == 1 && !m.isRunning("a") {
		jobstest.Check(m, j.Forget([]Hash{hashOf("a")}))
		delete(m.jobs, "a")
	}
	m.live = append(m.live, &modelInvocation{j, map[string]Record{}, map[string]bool{}, map[string]bool{}})
}

// start reuses a job's result, or runs the job. At times the input has changed, so that a result is of no use.
func (m *model) start(inv *modelInvocation, name string) {
	if m.isRunning(name) {
		r := claimOf(name)
		if err := inv.Claim(r); !isBusy(err) {
			m.Fatalf("the claim of the running job %s: %v", name, err)
		}
		return
	}
	inv.seen[name] = true
	hasChanged := m.rng.IntN(4) == 0
	for {
		r := claimOf(name)
		previous := inv.Take(r.Job)
		if previous != nil {
			inv.taken[name] = true
			r.Revision = previous.Revision + 1
		}
		if previous != nil && previous.State == Done && !hasChanged {
			m.Logf("%s reuses %s", inv.Writer.Name, name)
			return
		}
		err := inv.Claim(r)
		if errors.Is(err, ErrOutdated) {
			continue
		}
		if jobstest.Check(m, err); m.jobs[name].state == Done && !hasChanged {
			m.Fatalf("job %s runs again", name)
		}
		m.attempts++
		r.Generation = m.attempts
		inv.running[name] = r
		m.record(inv, name, Started)
		return
	}
}

func (m *model) record(inv *modelInvocation, name string, s State) {
	m.Logf("%s records %s in state %d", inv.Writer.Name, name, s)
	r := inv.running[name]
	r.State = s
	jobstest.Check(m, inv.Writer.Append(r))
	m.jobs[name] = modelJob{s, r.Generation, inv}
}

func (m *model) finish(inv *modelInvocation) {
	m.Logf("%s finishes", inv.Writer.Name)
	isRetired, err := inv.Finish(FinishOptions{})
	jobstest.Check(m, err)
	m.end(inv)
	maps.DeleteFunc(m.jobs, func(name string, job modelJob) bool {
		return job.writer == inv || inv.taken[name] && !m.isRunning(name)
	})
	if want := len(m.jobs) == 0 && len(m.live) == 0; isRetired != want {
		m.Fatalf("isRetired is %v with the jobs %v and %d live invocations", isRetired, m.jobs, len(m.live))
	}
}

// compare checks what a new invocation and List see.
func (m *model) compare() {
	j, err := Open(m.state, testRun, testRun)
	jobstest.Check(m, err)
	var want Info
	for _, name := range modelJobs {
		got, job := j.Peek(hashOf(name)), m.jobs[name]
		if got == nil || got.State == Forgotten {
			got = new(Record)
		}
		if got.State != job.state || got.Generation != job.attempt {
			m.Fatalf("job %s has state %d and attempt %d, want %+v", name, got.State, got.Generation, job)
		}
		switch {
		case job.state == Done:
			want.Done++
		case job.state == Failed:
			want.Failed++
		case job.state == Started && !m.isRunning(name):
			want.CutOff++
		}
	}
	runs, err := List(m.state)
	if jobstest.Check(m, err); (len(runs) > 0) != (len(m.jobs) > 0 || len(m.live) > 0) {
		m.Fatalf("List has %d runs with the jobs %v and %d live invocations", len(runs), m.jobs, len(m.live))
	}
	for _, got := range runs {
		if got.Done != want.Done || got.Failed != want.Failed || got.CutOff != want.CutOff || (got.PID != 0) != (len(m.live) > 0) {
			m.Fatalf("List has %+v, want %+v", got, want)
		}
	}
}
