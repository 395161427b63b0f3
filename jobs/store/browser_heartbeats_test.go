package store

import (
	"fmt"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

func invocationAt(owner, id string, at time.Time) jobs.Invocation {
	return jobs.Invocation{
		InvocationKey: jobs.InvocationKey{Owner: owner, Run: "run~1", ID: id}, Worker: "w", FirstAt: at, LastAt: at,
		Running: []jobs.StartedJob{{ID: jobs.ID{1}, For: time.Second}},
	}
}

func TestHeartbeats_silentInvocationRunsNothingButReceivesCancel(t *testing.T) {
	var h Heartbeats
	now := time.Unix(1e9, 0)
	if _, err := h.Put(invocationAt("ann", "1", now)); err != nil {
		t.Fatal(err)
	}
	task := &jobs.Task{Tags: jobs.Tags{Run: "run~1"}, Worker: "w", Since: now.Add(-time.Minute)}
	for _, test := range []struct {
		id    byte
		owner string
		age   time.Duration
		want  bool
	}{{1, "ann", 0, true}, {2, "ann", 0, false}, {2, "bob", 0, true}, {1, "ann", jobs.HeartbeatTTL, false}} {
		s := h.Snapshot(now.Add(test.age))
		if _, got := s.Started(jobs.ID{test.id}, test.owner, task); got != test.want {
			t.Errorf("%+v: started is %v", test, got)
		}
	}
	for _, owner := range []string{"bob", "ann"} {
		h.Cancel(&jobs.Filter{Owner: owner})
		now = now.Add(time.Hour)
		if v, err := h.Put(invocationAt("ann", "1", now)); err != nil || v.Cancelled != (owner == "ann") {
			t.Errorf("after a cancel by %s: %+v, %v", owner, v, err)
		}
	}
}

func TestHeartbeats_areBoundedPerOwnerAndInTotal(t *testing.T) {
	var h Heartbeats
	now := time.Unix(1e9, 0)
	fill := func(owner string) (n int) {
		for ; n <= int(maxInvocations); n++ {
			if _, err := h.Put(invocationAt(owner, fmt.Sprint(n), now)); jobs.CodeOf(err) == jobs.CodeLimited {
				break
			}
		}
		return n
	}
	share, most := maxInvocations.Share("ann"), int(maxInvocations)
	if own, rest := fill("ann"), fill(""); own != share || rest != most-share {
		t.Errorf("accepted %d of a client and %d others", own, rest)
	}
	now = now.Add(jobs.HeartbeatTTL)
	if own, all := fill("bob"), len(h.Snapshot(now).All); own != share || all != most+share {
		t.Errorf("after the others fell silent: accepted %d, remembers %d", own, all)
	}
}

func TestHeartbeats_importIgnoresClockSkew(t *testing.T) {
	var a, b Heartbeats
	now := time.Unix(1e9, 0)
	if _, err := a.Put(invocationAt("", "1", now)); err != nil {
		t.Fatal(err)
	}
	recent, cancelled := a.Export(now)
	b.Import(recent, cancelled, now, now.Add(time.Hour))
	if s := b.Snapshot(now.Add(time.Hour)); len(s.Live()) != 1 {
		t.Errorf("the peer has %+v", s)
	}
	if echo, _ := b.Export(now.Add(time.Hour)); len(echo) > 0 {
		t.Errorf("the peer sends back %+v", echo)
	}
}

func TestHeartbeats_cancellationSurvivesTheOwnersOtherRuns(t *testing.T) {
	jobstest.SkipIfRace(t)
	var h Heartbeats
	now := time.Unix(1e9, 0)
	if _, err := h.Put(invocationAt("", "suspended", now)); err != nil {
		t.Fatal(err)
	}
	h.Cancel(&jobs.Filter{})
	for round := range 2 {
		now = now.Add(jobs.HeartbeatTTL)
		for i := range int(maxInvocations) - 1 {
			v := invocationAt("", fmt.Sprint(round, "/", i), now)
			v.Running = make([]jobs.StartedJob, int(maxStarted)/int(maxInvocations))
			if _, err := h.Put(v); err != nil {
				t.Fatal(err)
			}
		}
	}
	resumed := invocationAt("", "suspended", now)
	resumed.Running = make([]jobs.StartedJob, 100) // more than is left of maxStarted
	if v, err := h.Put(resumed); err != nil || !v.Cancelled {
		t.Errorf("the resumed run is cancelled: %v (%v)", v.Cancelled, err)
	}
}
