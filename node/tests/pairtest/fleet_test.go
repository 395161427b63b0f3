package pairtest

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
	"workmanager/node/service/fleet"
	"workmanager/web/api"
)

// callAs calls the node once as the worker of an instance, and returns its leases and
// orders.
func callAs(t *testing.T, s *virtualNode, instance string) (leases int, o jobs.Instructions) {
	t.Helper()
	w := jobs.Worker{Name: instance, Instance: "x", Cores: 1, Lanes: 8, Rate: 1e6}
	got, err := s.queue.Lease(t.Context(), w, jobs.Capacity{Jobs: 1, Iterations: 1})
	if err != nil {
		t.Fatal(err)
	}
	return len(got), s.queue.Instructions(w)
}

// withFleet gives both nodes a fleet. The test plays its workers, by calls to the nodes' queues.
func withFleet(a, b *node.Config) {
	for _, c := range []*node.Config{a, b} {
		c.Cluster, c.Workers = "test", -1
		c.Fleet = fleet.Config{Kind: fleet.EC2, MaxWorkers: 3, Types: []string{"c7a.large"}}
	}
}

func (n *virtualNode) fleet() *fleet.Manager { return *n.inside.Fleet }

func (n *virtualNode) fleetNow() api.FleetStatus {
	st, err := n.fleet().Fleet(n.p.ctx)
	n.p.must(err)
	return st
}

// awaitSchedulers waits until the schedulers of both nodes run.
func (p *virtualPair) awaitSchedulers() {
	p.await("both schedulers run", func() bool { return p.x.fleetNow().Max > 0 && p.y.fleetNow().Max > 0 })
}

func TestFleet_launchesNothingWhileTheNodeWaitsForItsPeer(t *testing.T) {
	for name, endWait := range map[string]func(a *virtualNode){
		"the peer returns":    func(a *virtualNode) { a.peer.start() },
		"the mark is deleted": func(a *virtualNode) { a.p.must(os.Remove(a.markPath())) },
	} {
		t.Run(name, func(t *testing.T) {
			configure := func(a, b *node.Config) { a.Cluster, b.Cluster = "test", "test" }
			runGossipingPair(t, configure, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
				a.enqueueChains(1, 1<<40, jobs.AckDefault)
				a.shutDown()
				b.shutDown()

				cloud := ec2test.New(ec2test.Options{})
				a.cloud, a.cfg.Fleet = cloud, fleet.Config{Kind: fleet.EC2, MaxWorkers: 3, Types: []string{"c7a.large"}}
				a.start()
				time.Sleep(20 * time.Second)
				if alive, why := len(cloud.Alive()), a.fleetNow().Paused; alive > 0 || !strings.Contains(why, "waits for its peer") {
					t.Errorf("got %d instances and the reason %q, want none because of the wait", alive, why)
				}

				endWait(a)
				p.awaitWithin(20*time.Second, "a launches", func() bool { return len(cloud.Alive()) > 0 })
			})
		})
	}
}

func TestFleet_one_of_a_pair_leads_and_both_take_orders(t *testing.T) {
	tier.Long(t)
	runGossipingPair(t, withFleet, func(t *testing.T, p *virtualPair, a, b *virtualNode) {
		p.awaitSchedulers()
		if cores := a.cfg.Cores(); cores != 0 {
			t.Errorf("with a fleet %d cores compute in the node, want none", cores)
		}
		// The fleet is paused at the node that does not lead, before either does.
		if err := b.fleet().Order(t.Context(), api.FleetPause, ""); err != nil {
			t.Fatal(err)
		}
		p.await("both pause", func() bool { return a.fleetNow().Paused != "" && b.fleetNow().Paused != "" })
		b.enqueueChains(40, 1<<40, jobs.AckDefault) // at the node that does not lead: the other must learn of it
		p.awaitWithin(40*time.Second, "a leads and says why it launches nothing", func() bool {
			f := a.fleetNow()
			return f.Leader && f.Want == 3 && len(f.Decisions) > 0 && strings.Contains(f.Decisions[0].Why, "an operator asked for it")
		})
		if n := len(a.cloud.Alive()); n != 0 || b.fleetNow().Leader {
			t.Errorf("%d instances in a pause, b leads: %t, want none and no", n, b.fleetNow().Leader)
		}
		if err := b.fleet().Order(t.Context(), api.FleetResume, ""); err != nil {
			t.Fatal(err)
		}
		p.await("three are launched", func() bool { return len(a.cloud.Alive()) == 3 })
		var ids []string
		for _, i := range a.cloud.Alive() {
			ids = append(ids, i.ID)
		}
		slices.Sort(ids)

		// Their workers call only b: a must learn of them.
		work := func() {
			for _, id := range ids[1:] {
				callAs(t, b, id)
			}
		}
		p.await("a hears of the workers at b", func() bool {
			work()
			f := a.fleetNow()
			return len(f.Instances) == 3 && !slices.ContainsFunc(f.Instances, func(i api.Instance) bool { return i.ID != ids[0] && (i.Lanes != 8 || i.Leases == 0) })
		})
		// A command at b.
		if err := b.fleet().Order(t.Context(), api.FleetDrain, ids[1]); err != nil {
			t.Fatal(err)
		}
		p.await("the worker gets the order at b, where it calls", func() bool {
			_, o := callAs(t, b, ids[1])
			return o.Drain
		})
		if n, _ := callAs(t, a, ids[1]); n != 0 {
			t.Error("at a it gets a lease")
		}
		if _, o := callAs(t, a, ids[1]); !o.Drain {
			t.Error("it does not get the order at a")
		}
		if err := b.fleet().Order(t.Context(), api.FleetTerminate, ids[2]); err != nil {
			t.Fatal(err)
		}
		p.await("a ends the other", func() bool {
			return slices.ContainsFunc(a.cloud.All(), func(i ec2test.Instance) bool { return i.ID == ids[2] && !i.Alive() })
		})
		if err := b.fleet().Order(t.Context(), api.FleetDrain, "i-unknown"); jobs.CodeOf(err) != jobs.CodeNotFound {
			t.Errorf("an order for an unknown instance: %v", err)
		}
		// A pause survives restarts, of each node and of both.
		if err := a.fleet().Order(t.Context(), api.FleetPause, ""); err != nil {
			t.Fatal(err)
		}
		p.await("b pauses too", func() bool { return b.fleetNow().Paused != "" })
		a.shutDown()
		b.shutDown()
		a.start()
		b.start()
		p.awaitSchedulers()
		for _, s := range p.nodes() {
			if s.fleetNow().Paused == "" {
				t.Errorf("node %s has forgotten the pause", s.cfg.Name)
			}
			if fi, err := os.Stat(filepath.Join(s.cfg.DataDir, "fleet.json")); err != nil || fi.Mode().Perm() != 0o600 {
				t.Errorf("its memory: %v, %v", fi, err)
			}
		}
	})
}
