package ec2_test

import (
	"context"
	"strings"
	"testing"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
)

func TestFollower_showsLeadersDecision(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{})
	alive := []string{"a", "b"}
	cfg := ec2test.Config()
	cfg.Max = 2
	a, b := w.scheduler("a", cfg, member("a", &alive)), w.scheduler("b", cfg, member("b", &alive))
	w.steps(2, a, b)
	said(t, a, "no change: this node starts to scale the fleet in about 10s")
	said(t, b, "no change: node a starts to scale the fleet shortly")
	for _, w.wanted = range []int{0, 0, 1, 1, 10, 10, 10, 10, 2, 0, 0, 0} {
		w.step(b, a)
		for range 2 {
			if err := b.Receive(w.now, a.Share(w.now)); err != nil {
				t.Fatal(err)
			}
		}
		got, want := b.Decisions(1)[0], a.Decisions(1)[0]
		if got.Why != want.Why+" (decided by node a)" || got.Held != want.Held || got.Leader {
			t.Errorf("the follower shows %+v, the leader %+v", got, want)
		}
		if len(want.Actions) > 0 && got.Times != 1 {
			t.Errorf("the follower shows %q %d times", got.Why, got.Times)
		}
		if got, want := b.Fleet(w.now), a.Fleet(w.now); got.Want != want.Want || got.Have != want.Have {
			t.Errorf("the follower shows %+v, the leader %+v", got, want)
		}
	}
	alive = []string{"b"}
	w.step(b)
	if why := b.Decisions(1)[0].Why; !strings.Contains(why, "this node starts") {
		t.Errorf("without the leader: %s", why)
	}
}

// foreignBacklog adds two connected processes that the cloud does not list.
type foreignBacklog struct{ backlog }

func (b *foreignBacklog) Demand(ctx context.Context) (ec2.Demand, error) {
	d, err := b.backlog.Demand(ctx)
	for _, name := range []string{"1-0-1", "1-1-2"} {
		d.Workers = append(d.Workers, ec2.Worker{Instance: ec2.ProcessPrefix + name, Lanes: 16, Rate: 16e6, SeenAt: b.w.now})
	}
	return d, err
}

func TestScheduler_countsProcessesOfOtherNode(t *testing.T) {
	for _, c := range []struct{ min, max, wanted, launches, drains int }{{0, 2, 10, 0, 0}, {0, 3, 10, 1, 0}, {0, 9, 2, 0, 0}, {2, 9, 0, 0, 0}, {0, 2, 0, 0, 2}} {
		w := newWorld(t, 1, ec2test.Options{})
		cfg := ec2test.Config()
		cfg.Min, cfg.Max = c.min, c.max
		s := w.scheduler("b", cfg, ec2.Deps{Backlog: &foreignBacklog{backlog{w: w, node: "b"}}})
		w.wanted = c.wanted
		w.steps(30, s)
		if got := w.orders["b"].Drain; len(got) != c.drains {
			t.Errorf("%+v: drains %v", c, got)
		}
		if f := s.Fleet(w.now); f.Launched != int64(c.launches) || f.Have != 2+c.launches-c.drains {
			t.Errorf("%+v: launched %d, have %d", c, f.Launched, f.Have)
		}
	}
}

func TestFleet_showsTheNewestReportOfAWorker(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{})
	a, b, tick := pairOf(w)
	w.wanted = 1
	tick(20)
	const atPeer = 16 // leases
	for _, s := range []*ec2.Scheduler{a, b} {
		before := s.Fleet(w.now).Machines[0]
		report := ec2.Worker{Instance: before.ID, Leases: before.Leases + 3, SeenAt: w.now}
		if got := s.Fleet(w.now, report).Machines[0]; got.Leases != report.Leases+atPeer || got.Phase != "working" {
			t.Errorf("with a newer report: %+v", got)
		}
		report.SeenAt = before.SeenAt.Add(-1)
		if got := s.Fleet(w.now, report).Machines[0]; got.Leases != before.Leases {
			t.Errorf("with an older report: %+v", got)
		}
	}
}
