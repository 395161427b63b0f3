package ec2_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
)

// preparedPair returns two schedulers that share their state. A node's Prepare fails while isBlocked has its name.
func preparedPair(w *world, isBlocked map[string]bool) (a, b *ec2.Scheduler, tick func(n int)) {
	alive := []string{"a", "b"}
	start := func(name string) *ec2.Scheduler {
		deps := member(name, &alive)
		deps.Prepare = func(context.Context) (ec2.Cloud, []ec2.Subnet, error) {
			if isBlocked[name] {
				return nil, nil, errors.Join(errors.New("no image"), errors.New("no subnet"))
			}
			return w.cloud.Cloud("1"), ec2test.Config().Subnets, nil
		}
		cfg := ec2test.Config()
		cfg.Subnets = []ec2.Subnet{{}}
		return w.scheduler(name, cfg, deps)
	}
	a, b = start("a"), start("b")
	return a, b, exchange(w, a, b)
}

func TestPrepare_failureBlocksOnlyLaunches(t *testing.T) {
	w, before := oneNode(t)
	w.wanted = 2
	w.steps(12, before)
	ids := w.cloud.Alive()

	isBlocked := map[string]bool{"a": true, "b": true}
	a, b, tick := preparedPair(w, isBlocked)
	w.wanted = 3
	b.Pause(true)
	tick(4)
	if !a.Fleet(w.now).ByOperator {
		t.Error("the operator's pause has not reached the leader")
	}
	b.Pause(false)
	if err := b.Order(ids[0].ID, ec2.Terminate); err != nil {
		t.Fatal(err)
	}
	tick(6)
	w.live(1, "after an order to terminate")
	for _, s := range []*ec2.Scheduler{a, b} {
		if f := s.Fleet(w.now); !f.Blocked || !strings.HasSuffix(f.Paused, "no image; no subnet") || len(f.Machines) != 1 {
			t.Errorf("got %+v, want the errors and one machine", f)
		}
	}

	clear(isBlocked)
	tick(12)
	w.live(3, "after the recovery")
	if got := a.Fleet(w.now).Paused + b.Fleet(w.now).Paused; got != "" {
		t.Errorf("still paused: %s", got)
	}
	for _, i := range w.cloud.Alive() {
		if i.Subnet == "" {
			t.Errorf("%s was launched without a subnet", i.ID)
		}
	}
}

func TestPrepare_nodeThatCanLaunchLeads(t *testing.T) {
	for _, c := range []struct{ blocked, leader string }{{"a", "b"}, {"b", "a"}} {
		w := newWorld(t, 1, ec2test.Options{Boot: 20 * time.Second})
		isBlocked := map[string]bool{c.blocked: true}
		a, b, tick := preparedPair(w, isBlocked)
		w.wanted = 2
		tick(12)
		w.live(2, "with "+c.blocked+" blocked")
		for name, s := range map[string]*ec2.Scheduler{"a": a, "b": b} {
			if f := s.Fleet(w.now); f.Leader != (name == c.leader) || (f.Paused != "") != isBlocked[name] || f.Blocked != isBlocked[name] {
				t.Errorf("%s is blocked: %s leads %t, blocked %t, paused %q", c.blocked, name, f.Leader, f.Blocked, f.Paused)
			}
		}
		clear(isBlocked)
		tick(4)
		if !a.Fleet(w.now).Leader || b.Fleet(w.now).Leader {
			t.Errorf("after %s has recovered, a does not lead alone", c.blocked)
		}
	}
}

// The node must not yield to a peer that may be unable to launch too.
func TestPrepare_blockedNodeLeadsAPeerThatSendsNoReadiness(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{})
	a, _, _ := preparedPair(w, map[string]bool{"a": true})
	w.steps(4, a)
	if !a.Fleet(w.now).Leader {
		t.Error("no node leads")
	}
}

func TestShare_followerReportsARejectedLaunch(t *testing.T) {
	w := newWorld(t, 1, ec2test.Options{Fault: func(c ec2test.Call) *ec2test.Fault {
		if c.Action == "RunInstances" {
			return ec2test.ImageNotFound()
		}
		return nil
	}})
	a, b, tick := pairOf(w)
	w.wanted = 1
	tick(4)
	if got, want := b.Fleet(w.now).Paused, a.Fleet(w.now).Paused; got != want || !strings.Contains(got, "InvalidAMIID.NotFound") {
		t.Errorf("the follower reports %q, the leader %q", got, want)
	}
	w.wanted = 0
	tick(91)
	if got := b.Fleet(w.now).Paused; got != "" {
		t.Errorf("after the pause, the follower reports %q", got)
	}
}
