package jobs

import (
	"cmp"
	"fmt"
	"time"
)

// RunState is the lease and attempt state of a program job. The state is part of the job's Row, the record that the
// nodes replicate, so either node can show attempts and accept reports, and a lease outlives the granting node. A merge
// of two rows keeps the later state whole (see compare). If that is the wrong state, an attempt is wasted, but the job is
// never lost. Only the job's start is merged apart from the rest; see mergeStarts.
type RunState struct {
	Attempt  int    `json:"attempt,omitempty"`  // leases so far
	Returned bool   `json:"returned,omitempty"` // the attempt's final report has arrived
	Revision int    `json:"revision,omitempty"` // counts changes of the state
	By       string `json:"by,omitempty"`       // the node that made the last change

	Phase    Phase         `json:"phase,omitempty"` // Ready, Leased, Paused (before a retry) or Over
	Left     time.Duration `json:"left,omitempty"`  // time left of the lease or retry delay; relative because clocks differ
	Worker   string        `json:"worker,omitempty"`
	Since    time.Time     `json:"since,omitzero"`
	Done     float64       `json:"done,omitempty"` // progress of the attempt, 0 to 1
	Failures int           `json:"failures,omitempty"`
	Tries    []Try         `json:"tries,omitempty"`

	Stopped  []Try `json:"stopped,omitempty"`  // see Task.Stopped
	Reopened int   `json:"reopened,omitempty"` // see Task.Reopened
	Excuses  int   `json:"excuses,omitempty"`  // see Task.Excuses

	Snoozed  bool          `json:"snoozed,omitempty"`
	TimeLeft time.Duration `json:"time_left,omitempty"` // time left until an enforced timeout; 0 if there is none
	Replaced bool          `json:"replaced,omitempty"`  // see Task.Replaced

	// ProgressAge is the time since Task.ProgressAt, or 0 if that is zero.
	ProgressAge time.Duration `json:"progress_age,omitempty"`

	KindSnooze *KindSnooze `json:"kind_snooze,omitempty"` // see Task.KindSnooze

	Unstarted   int      `json:"unstarted,omitempty"` // see Task.Unstarted
	Started     Start    `json:"started,omitzero"`    // see Task.Started
	VoidTickets []uint32 `json:"void_tickets,omitempty"`

	StartsFrom int   `json:"starts_from,omitempty"` // Task.Cleared + 1; 0 in a zero state, and in one stored up to 0.7.0
	Released   Start `json:"released,omitzero"`     // see Task.Released
}

// replicationGrace extends a replicated lease by the time that a renewal needs to replicate.
const replicationGrace = time.Second

// Check returns an error if the state is invalid.
func (r *RunState) Check() error {
	if r.Phase > Over || min(r.Attempt, r.Revision, r.Failures, r.Unstarted, r.Started.Attempt) < 0 || r.Left < 0 || r.Left > MaxTaskLease || len(r.Tries) > MaxTries {
		return fmt.Errorf("invalid job state: phase %d, %v left, attempt %d, %d recorded attempts", r.Phase, r.Left, r.Attempt, len(r.Tries))
	}
	if min(r.StartsFrom, r.Released.Attempt) < 0 {
		return fmt.Errorf("invalid job state: starts count from attempt %d, and attempt %d was released", r.StartsFrom, r.Released.Attempt)
	}
	if r.Reopened < 0 || len(r.Stopped) > MaxTries {
		return fmt.Errorf("invalid job state: retried at attempt %d, with %d stopped attempts", r.Reopened, len(r.Stopped))
	}
	if r.TimeLeft < 0 || r.TimeLeft > MaxTimeout {
		return fmt.Errorf("invalid job state: %v until the timeout", r.TimeLeft)
	}
	return nil
}

// compare orders two states by attempt, then by whether the final report has arrived, then by
// revision. The node name breaks ties.
func (r *RunState) compare(o *RunState) int {
	return cmp.Or(cmp.Compare(r.Attempt, o.Attempt), CompareBool(r.Returned, o.Returned), cmp.Compare(r.Revision, o.Revision), cmp.Compare(r.By, o.By))
}

// IsZero reports whether nothing has happened to the job yet.
func (r *RunState) IsZero() bool { return r.compare(&RunState{}) == 0 }

// tracksClearing reports whether the state distinguishes a cleared start from one that has not arrived.
// A state that 0.7.0 has stored has a zero Started for both.
func (r *RunState) tracksClearing() bool { return r.StartsFrom > 0 }

// mergeStarts sets the start of r, the later of a and b, from both states. The start of the higher attempt wins, and
// then its clearing. If either state does not track clearing, the start of r stands.
//
// Only one start is kept. So if two attempts started at different nodes, and the higher one is released, both starts
// are forgotten, and the job may run a third time.
//
// The result does not depend on the order of a and b, and merging either again does not change it, so two nodes converge.
// It is not associative, because Released names only one lease: a start stands if it arrives after a second release.
func (r *RunState) mergeStarts(a, b *RunState) {
	if !a.tracksClearing() || !b.tracksClearing() {
		return
	}
	r.Started = laterStart(a.Started, b.Started)
	r.Released = laterStart(a.Released, b.Released)
	r.StartsFrom = max(a.StartsFrom, b.StartsFrom)
	if r.Started == a.Released || r.Started == b.Released {
		r.StartsFrom = max(r.StartsFrom, r.Started.Attempt+1)
	}
	if r.Started.Attempt < r.StartsFrom {
		r.Started = Start{}
	}
}

// hasSameStarts reports whether two states agree in all that mergeStarts would merge.
func (r *RunState) hasSameStarts(o *RunState) bool {
	if !r.tracksClearing() || !o.tracksClearing() {
		return true
	}
	return r.Started == o.Started && r.StartsFrom == o.StartsFrom && r.Released == o.Released
}

func (t *Task) runState(now time.Time) RunState {
	r := RunState{Attempt: t.Attempt, Returned: t.Returned, Revision: t.Revision, By: t.By,
		Phase: t.Phase, Worker: t.Worker, Since: t.Since, Done: t.Done, Failures: t.Failures, Tries: t.Tries, VoidTickets: t.VoidTickets,
		Replaced: t.Replaced, Unstarted: t.Unstarted, Started: t.Started, Released: t.Released, Stopped: t.Stopped, Reopened: t.Reopened,
		Excuses: t.Excuses}
	if !r.IsZero() {
		r.StartsFrom = t.Cleared + 1
	}
	switch t.Phase {
	case Leased, Paused:
		r.Left = min(max(t.Due.Sub(now), 0), MaxTaskLease)
		r.Snoozed, r.KindSnooze = t.Snoozed, t.KindSnooze
	case Scheduled, Held:
		r.Phase = Ready
	}
	if !t.TimeoutAt.IsZero() {
		r.TimeLeft = min(max(t.TimeoutAt.Sub(now), time.Nanosecond), MaxTimeout)
	}
	if t.Phase == Leased && !t.ProgressAt.IsZero() {
		r.ProgressAge = max(now.Sub(t.ProgressAt), time.Nanosecond)
	}
	return r
}

// Brief returns the replicated part of a Task, a program job's local state. t.Action must be set.
func (t *Task) Brief(now time.Time) *Brief {
	return &Brief{Name: t.Name, Tags: t.Tags, Retries: t.Retries, Needs: t.Needs, Action: t.Action, Input: t.Input.Size,
		RunAt: t.RunAt, MaxBackoff: t.MaxBackoff, Group: t.Group, Headers: t.Headers, Output: t.Output.Size, OutputType: t.OutputType, Run: t.runState(now),
		OmitsTimeout: t.OmitsTimeout}
}

// Follow returns the task updated from a row that was received from the peer or merged.
func (t Task) Follow(row *Row, now time.Time) Task {
	b, j := row.Brief, &row.Job
	t.Name, t.Tags, t.Retries, t.Needs, t.Action, t.Expired = b.Name, b.Tags, b.Retries, b.Needs, b.Action, j.Expired
	t.RunAt, t.MaxBackoff = b.RunAt, b.MaxBackoff
	t.Group, t.OmitsTimeout = b.Group, b.OmitsTimeout
	t.Headers = nil
	if j.needsHeaders() {
		t.Headers = b.Headers
	}

	t.Input, t.Output, t.OutputType = EmptyContent, EmptyContent, b.OutputType
	if b.Input > 0 && len(b.inputs) > 0 {
		t.Input = b.inputs[0]
	}
	if j.Rank == Completed {
		t.Output = Content{Sum: j.Result, Size: b.Output}
	}

	var kept time.Time // when the stored input and output expire
	if t.Phase == Over {
		kept = t.Due
	}

	have, r := t.runState(now), &b.Run
	isOtherState := have.compare(r) != 0
	if isOtherState || r.tracksClearing() {
		t.Started, t.Released = r.Started, r.Released
		t.Cleared = max(r.StartsFrom-1, 0)
	}

	if isOtherState {
		isSameLease := r.Attempt == t.Attempt && r.Worker == t.Worker && r.Phase == Leased
		if !isSameLease && j.Rank != Completed { // both nodes may have leased the job
			t = t.rememberHolder()
		}
		if t.Attempt != r.Attempt || t.Phase != r.Phase {
			t.Period = 0
		}
		t.Snoozed, t.TimeoutAt = r.Snoozed, t.replicatedTimeout(r, now)
		t.ProgressAt = t.replicatedProgressAt(r, now)
		t.Replaced, t.KindSnooze = r.Replaced, r.KindSnooze
		t.Unstarted = max(t.Unstarted, r.Unstarted)
		t.Reopened = max(t.Reopened, r.Reopened)
		t.Excuses = r.Excuses
		if len(r.Stopped) > 0 { // a state that 0.19.0 has stored lacks them
			t.Stopped = r.Stopped
		}
		t.Attempt, t.Returned, t.Revision, t.By = r.Attempt, r.Returned, r.Revision, r.By
		t.Phase, t.Worker, t.Since, t.Done, t.Failures, t.Tries = r.Phase, r.Worker, r.Since, r.Done, r.Failures, r.Tries
		for _, tag := range r.VoidTickets {
			t = t.VoidTicket(tag)
		}

		switch r.Phase {
		case Leased:
			t.Due = now.Add(r.Left + replicationGrace)
		case Paused:
			t.Due = now.Add(r.Left)
		default:
			t.Due = time.Time{}
		}
		// Period, the full length of the lease or delay, is not replicated. The time left approximates it, because
		// a state is usually sent just after the lease or delay began.
		if r.Left > 0 && !t.Due.IsZero() {
			t.Period = max(t.Period, t.Due.Sub(now))
		}
	}

	switch {
	case j.Ended():
		t.Phase, t.Due, t.Worker, t.Since, t.Done = Over, kept, "", time.Time{}, 0
	case t.Phase == Over: // the job was retried
		t = t.Reopen()
	}
	return t.Schedule(now).limitLease()
}

// replicatedTimeout returns TimeoutAt for the replicated state r. If this node already has a timeout for the
// attempt, it keeps that one. Recomputing it from r.TimeLeft would add the replication delay each time.
func (t Task) replicatedTimeout(r *RunState, now time.Time) time.Time {
	switch {
	case r.Returned:
		return time.Time{}
	case r.Attempt == t.Attempt && !t.TimeoutAt.IsZero():
		return t.TimeoutAt
	case r.TimeLeft > 0:
		return now.Add(r.TimeLeft)
	}
	return time.Time{}
}

// replicatedProgressAt returns ProgressAt for the replicated state r. A state without an age leaves the time unknown,
// unless this node has seen the same progress.
func (t Task) replicatedProgressAt(r *RunState, now time.Time) time.Time {
	switch {
	case r.ProgressAge > 0:
		return now.Add(-r.ProgressAge)
	case r.Phase == Leased && r.Attempt == t.Attempt && r.Done == t.Done:
		return t.ProgressAt
	}
	return time.Time{}
}

// View returns the job's view as derived from the row alone.
func (r *Row) View(now time.Time) View {
	v := View{Job: r.Job}
	if r.Brief != nil {
		t := Task{Parent: ParentIn(r.Brief.Action)}.Follow(r, now)
		v.Task, v.Leased, v.Worker = &t, t.Phase == Leased, t.Worker
	}
	return v
}

// WorkerOffer describes a worker that asks for jobs of Kind or, if Kind is "", for any job of Owner.
type WorkerOffer struct {
	Kind   string `json:"kind,omitempty"`
	Owner  string `json:"owner,omitempty"`
	Worker string `json:"worker"`
	Has    Needs  `json:"has,omitzero"` // the worker's resources
}
