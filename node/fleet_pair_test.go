package node

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/service/fleet"
	"workmanager/web/api"
)

// testCloud is an EC2 that both nodes of a pair use. The test plays its workers, by calls
// to the nodes' queues.
type testCloud struct {
	*ec2test.EC2
}

func newTestCloud(o ec2test.Options) *testCloud { return &testCloud{EC2: ec2test.New(o)} }

func (c *testCloud) of(cfg Config) fleet.Cloud { return testCloudOf{c, cfg} }

type testCloudOf struct {
	*testCloud
	cfg Config
}

func (c testCloudOf) Begin(context.Context) (ec2.Config, ec2.Deps, error) {
	cfg, err := c.cfg.Fleet.Plan(c.cfg.Cluster)
	cfg.Interval = 100 * time.Millisecond
	cfg.Lead = 3 * time.Second // the nodes share their state each second, and b must see a before it would lead
	cfg.Subnets = []ec2.Subnet{{ID: "subnet-a"}}
	return cfg, ec2.Deps{Cloud: c.Cloud("1")}, err
}

func (testCloudOf) End() error { return nil }

// callAs calls the node once as the worker of an instance, and returns its leases and
// orders.
func callAs(t *testing.T, s *testNode, instance string) (leases int, o jobs.Instructions) {
	t.Helper()
	w := jobs.Worker{Name: instance, Instance: "x", Cores: 1, Lanes: 8, Rate: 1e6}
	got, err := s.queue.Lease(t.Context(), w, jobs.Capacity{Jobs: 1, Iterations: 1})
	if err != nil {
		t.Fatal(err)
	}
	return len(got), s.queue.Instructions(w)
}

func newFleetPair(t *testing.T) *nodePair {
	t.Helper()
	d := newNodePair(t, false, func(a, b *Config) {
		for _, c := range []*Config{a, b} {
			c.Cluster, c.Workers = "test", -1
			c.Fleet = fleet.Config{Kind: fleet.EC2, MaxWorkers: 3, Types: []string{"c7a.large"}}
		}
	})
	d.until("both have begun", func() bool { return d.a.hasScheduler() && d.b.hasScheduler() })
	return d
}

func (s *testNode) fleetNow() api.FleetStatus {
	st, err := s.fleet.Fleet(s.t.Context())
	if err != nil {
		s.t.Error(err)
	}
	return st
}

// hasScheduler reports whether the node's scheduler runs.
func (s *testNode) hasScheduler() bool { return s.fleetNow().Max > 0 }

func TestFleet_launchesNothingWhileTheNodeWaitsForItsPeer(t *testing.T) {
	for name, endWait := range map[string]func(*nodePair){
		"the peer returns":    func(d *nodePair) { d.b.start() },
		"the mark is deleted": func(d *nodePair) { jobstest.Check(d.t, os.Remove(d.a.handover.path)) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newNodePair(t, false, func(a, b *Config) { a.Cluster, b.Cluster = "test", "test" })
				d.enqueue(d.a, 1, 1<<40, jobs.AckDefault)
				d.a.stop()
				d.b.stop()

				cloud := newTestCloud(ec2test.Options{})
				d.a.cloud, d.a.cfg.Fleet = cloud.of, fleet.Config{Kind: fleet.EC2, MaxWorkers: 3, Types: []string{"c7a.large"}}
				d.a.start()
				time.Sleep(20 * time.Second)
				if alive, why := len(cloud.Alive()), d.a.fleetNow().Paused; alive > 0 || !strings.Contains(why, "waits for its peer") {
					t.Errorf("got %d instances and the reason %q, want none because of the wait", alive, why)
				}

				endWait(d)
				d.within(20*time.Second, "a launches", func() bool { return len(cloud.Alive()) > 0 })
			})
		})
	}
}

func TestFleet_one_of_a_pair_leads_and_both_take_orders(t *testing.T) {
	tier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		d := newFleetPair(t)
		if cores := d.a.cfg.Cores(); cores != 0 {
			t.Errorf("with a fleet %d cores compute in the node, want none", cores)
		}
		long := func(s *testNode, n int) {
			t.Helper()
			batch := make([]jobs.Job, n)
			for i := range batch {
				id, err := s.newID(t.Context(), "")
				if err != nil {
					t.Fatal(err)
				}
				if batch[i], err = jobs.New(id, jobs.Value{byte(i)}, 1<<40, 0); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := s.queue.Enqueue(t.Context(), batch, jobs.AckDefault); err != nil {
				t.Fatal(err)
			}
		}
		// The fleet is paused at the node that does not lead, before either does.
		if err := d.b.fleet.Order(t.Context(), api.FleetPause, ""); err != nil {
			t.Fatal(err)
		}
		d.until("both pause", func() bool { return d.a.fleetNow().Paused != "" && d.b.fleetNow().Paused != "" })
		long(d.b, 40) // at the node that does not lead: the other must learn of it
		d.within(40*time.Second, "a leads and says why it launches nothing", func() bool {
			f := d.a.fleetNow()
			return f.Leader && f.Want == 3 && len(f.Decisions) > 0 && strings.Contains(f.Decisions[0].Why, "an operator asked for it")
		})
		if n := len(d.cloud.Alive()); n != 0 || d.b.fleetNow().Leader {
			t.Errorf("%d instances in a pause, b leads: %t, want none and no", n, d.b.fleetNow().Leader)
		}
		if err := d.b.fleet.Order(t.Context(), api.FleetResume, ""); err != nil {
			t.Fatal(err)
		}
		d.until("three are launched", func() bool { return len(d.cloud.Alive()) == 3 })
		var ids []string
		for _, i := range d.cloud.Alive() {
			ids = append(ids, i.ID)
		}
		slices.Sort(ids)

		// Their workers call only b: a must learn of them.
		work := func() {
			for _, id := range ids[1:] {
				callAs(t, d.b, id)
			}
		}
		d.until("a hears of the workers at b", func() bool {
			work()
			f := d.a.fleetNow()
			return len(f.Instances) == 3 && !slices.ContainsFunc(f.Instances, func(i api.Instance) bool { return i.ID != ids[0] && (i.Lanes != 8 || i.Leases == 0) })
		})
		// A command at b.
		if err := d.b.fleet.Order(t.Context(), api.FleetDrain, ids[1]); err != nil {
			t.Fatal(err)
		}
		d.until("the worker gets the order at b, where it calls", func() bool {
			_, o := callAs(t, d.b, ids[1])
			return o.Drain
		})
		if n, _ := callAs(t, d.a, ids[1]); n != 0 {
			t.Error("at a it gets a lease")
		}
		if _, o := callAs(t, d.a, ids[1]); !o.Drain {
			t.Error("it does not get the order at a")
		}
		if err := d.b.fleet.Order(t.Context(), api.FleetTerminate, ids[2]); err != nil {
			t.Fatal(err)
		}
		d.until("a ends the other", func() bool {
			return slices.ContainsFunc(d.cloud.All(), func(i ec2test.Instance) bool { return i.ID == ids[2] && !i.Alive() })
		})
		if err := d.b.fleet.Order(t.Context(), api.FleetDrain, "i-unknown"); jobs.CodeOf(err) != jobs.CodeNotFound {
			t.Errorf("an order for an unknown instance: %v", err)
		}
		// A pause survives restarts, of each node and of both.
		if err := d.a.fleet.Order(t.Context(), api.FleetPause, ""); err != nil {
			t.Fatal(err)
		}
		d.until("b pauses too", func() bool { return d.b.fleetNow().Paused != "" })
		d.a.stop()
		d.b.stop()
		d.a.start()
		d.b.cfg.Join = []string{d.a.GossipAddr()}
		d.b.start()
		for _, s := range []*testNode{d.a, d.b} {
			d.until("it has begun", func() bool { return s.hasScheduler() })
			if s.fleetNow().Paused == "" {
				t.Errorf("node %s has forgotten the pause", s.cfg.Name)
			}
			if fi, err := os.Stat(filepath.Join(s.cfg.DataDir, "fleet.json")); err != nil || fi.Mode().Perm() != 0o600 {
				t.Errorf("its memory: %v, %v", fi, err)
			}
		}
	})
}

func (d *nodePair) within(most time.Duration, what string, ok func() bool) {
	d.t.Helper()
	if !jobstest.Poll(most, ok) {
		d.t.Fatalf("not reached in %v: %s; a: %+v, b: %+v", most, what, d.a.fleetNow(), d.b.fleetNow())
	}
}
