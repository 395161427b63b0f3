package programjobs_test

import (
	"testing"
	"time"

	"workmanager/jobs"
)

const period = 3 * time.Second

// startLeased returns a running node with a job that is leased for period and may be retried.
func startLeased(t *testing.T) (*fixture, *jobs.TaskLease) {
	f := start(t)
	f.step()
	if _, err := f.Submit(t.Context(), []jobs.TaskSpec{{ID: jobs.ID{1}, Retries: 5, Action: jobs.Action{Kind: "k"}}}, jobs.AckDefault); err != nil {
		t.Fatal(err)
	}
	l, err := f.Lease(t.Context(), jobs.LeaseQuery{Kind: "k", Worker: "w", TTL: period})
	if err != nil || l == nil {
		t.Fatal(l, err)
	}
	return f, l
}

// expectReadyAfter steps the node and checks after how much elapsed time the job can be leased again.
func (f *fixture) expectReadyAfter(l *jobs.TaskLease, want time.Duration) {
	f.t.Helper()
	for elapsed := time.Duration(0); elapsed <= want; elapsed += time.Second / 2 {
		f.step()
		task, _, err := f.store.TaskTable.Task(f.t.Context(), l.Job.ID)
		if err != nil || (task.Phase == jobs.Ready) != (elapsed == want) {
			f.t.Fatalf("phase %d after %v, want ready after %v (%v)", task.Phase, elapsed, want, err)
		}
		if left := task.Due.Sub(f.clock()); elapsed < want && left != want-elapsed {
			f.t.Fatalf("the deadline is shown as %v away, want %v", left, want-elapsed)
		}
		f.pass(time.Second / 2)
	}
}

// Guarantee: hung-nodes.
func TestStep_absenceGivesAFullPeriod(t *testing.T) {
	for name, c := range map[string]struct {
		away      time.Duration
		restarts  bool
		isPrivate bool
		want      time.Duration
	}{
		"no absence":                      {away: time.Second, want: period - time.Second},
		"frozen":                          {away: 9 * time.Second, want: period},
		"restarted":                       {away: 9 * time.Second, restarts: true, want: period},
		"restarted at once":               {away: time.Second, restarts: true, want: period},
		"restarted with an earlier clock": {away: -time.Hour, restarts: true, want: period},
		"private":                         {away: 9 * time.Second, restarts: true, isPrivate: true},
		"private with an earlier clock":   {away: -time.Hour, restarts: true, isPrivate: true, want: period},
	} {
		t.Run(name, func(t *testing.T) {
			f, l := startLeased(t)
			f.pass(c.away)
			if c.restarts {
				f.close()
				f.open(c.isPrivate)
			}
			f.expectReadyAfter(l, c.want)
		})
	}
}

// Guarantee: hung-nodes.
func TestStep_freezePostponesALeaseByItsLength(t *testing.T) {
	for _, freeze := range []time.Duration{1300 * time.Millisecond, time.Hour} {
		f, l := startLeased(t)
		for range 2 {
			f.advance(time.Second)
			f.pass(freeze)
			f.step()
		}
		f.expectReadyAfter(l, period-2*time.Second)
	}
}

// Guarantee: clocks.
func TestStep_deadlinesUseElapsedTime(t *testing.T) {
	const ahead = 8 * 24 * time.Hour
	renew := func(f *fixture, l *jobs.TaskLease) {
		if _, err := f.Renew(t.Context(), l.Ticket, 2*time.Second, -1); err != nil {
			f.t.Fatal(err)
		}
	}
	fail := func(f *fixture, l *jobs.TaskLease) {
		if out, err := f.Report(t.Context(), []jobs.TaskReport{{Ticket: l.Ticket, Error: "exit 1"}}); err != nil || out[0].Err != nil {
			f.t.Fatal(out, err)
		}
	}
	for name, c := range map[string]struct {
		do   func(*fixture, *jobs.TaskLease)
		want time.Duration
	}{
		"lease, set back":       {func(f *fixture, _ *jobs.TaskLease) { f.pass(-time.Hour) }, period},
		"lease, ahead":          {func(f *fixture, _ *jobs.TaskLease) { f.pass(ahead) }, period},
		"lease, ahead and back": {func(f *fixture, _ *jobs.TaskLease) { f.pass(ahead); f.step(); f.pass(-ahead) }, period},
		"set back, renewed":     {func(f *fixture, l *jobs.TaskLease) { f.pass(-time.Hour); renew(f, l) }, 2 * time.Second},
		"renewed, ahead":        {func(f *fixture, l *jobs.TaskLease) { renew(f, l); f.pass(ahead) }, 2 * time.Second},
		"failed, set back":      {func(f *fixture, l *jobs.TaskLease) { fail(f, l); f.pass(-time.Hour) }, time.Second},
		"set back, failed":      {func(f *fixture, l *jobs.TaskLease) { f.pass(-time.Hour); f.step(); fail(f, l) }, time.Second},
		"failed, restarted with an earlier clock": {func(f *fixture, l *jobs.TaskLease) {
			fail(f, l)
			f.close()
			f.pass(-time.Hour)
			f.open(false)
		}, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			f, l := startLeased(t)
			c.do(f, l)
			f.expectReadyAfter(l, c.want)
		})
	}
}
