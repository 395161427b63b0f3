package ec2_test

import (
	"math"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest"
)

// restarted returns a scheduler with the saved state of s.
func (w *world) restarted(s *ec2.Scheduler, cfg ec2.Config) *ec2.Scheduler {
	next := w.scheduler("a", cfg, ec2.Deps{})
	jobstest.Check(w.t, next.Restore(s.Save()))
	return next
}

func (w *world) checkSpent(s *ec2.Scheduler, cfg ec2.Config) {
	w.t.Helper()
	if got, want := s.Fleet(w.now).Spent, w.bill(cfg, 0); math.Abs(got-want) > 0.1*want {
		w.t.Errorf("the node counts $%.3f, and the cloud $%.3f", got, want)
	}
}

func TestBudget_holdsWhileEveryCallFails(t *testing.T) {
	for _, fault := range []*ec2test.Fault{ec2test.Unauthorized(), {Code: "Unavailable", Status: 503}} {
		for _, mode := range []string{"running", "restarted", "workers at the peer"} {
			t.Run(fault.Code+" "+mode, func(t *testing.T) {
				var failure *ec2test.Fault
				w := newWorld(t, 1, ec2test.Options{Fault: func(ec2test.Call) *ec2test.Fault { return failure }})
				cfg := mixedConfig()
				cfg.Max, cfg.BudgetPerDay = 8, 1
				queue := &backlog{w: w, node: "a"}
				s := w.scheduler("a", cfg, ec2.Deps{Backlog: queue})
				peer := w.scheduler("b", cfg, member("b", &[]string{"a", "b"}))
				w.wanted = 8
				w.steps(12, s, peer)

				failure = fault
				queue.alone = mode == "workers at the peer"
				if mode == "restarted" {
					s = w.restarted(s, cfg)
				}
				for range 50 {
					w.steps(5, s, peer)
					if queue.alone {
						jobstest.Check(t, s.Receive(w.now, peer.Share(w.now)))
					}
				}
				w.live(0, "with the budget spent")
				if got := w.bill(cfg, 0); math.Abs(got-1) > 0.05 {
					t.Errorf("$%.2f of $1 were spent", got)
				}
			})
		}
	}
}

func TestBudget_absenceIsNotBilled(t *testing.T) {
	for _, absence := range []time.Duration{50 * time.Minute, 6 * time.Hour} {
		w, s := oneNode(t)
		cfg := ec2test.Config()
		w.wanted = 4
		w.steps(15*6, s)
		for _, i := range w.cloud.Alive() {
			w.cloud.Shutdown(i.ID)
		}
		w.wanted, w.now = 0, w.now.Add(absence)

		restarted := w.restarted(s, cfg)
		w.step(s, restarted)
		w.checkSpent(s, cfg)
		w.checkSpent(restarted, cfg)
	}
}

func TestBudget_returningNodeContinuesFromThePeersTotal(t *testing.T) {
	w, peer := oneNode(t)
	cfg := ec2test.Config()
	w.wanted = 4
	w.steps(20*6, peer)
	w.wanted = 0
	w.steps(12, peer)
	w.wanted, w.now = 4, w.now.Add(6*time.Hour)
	w.steps(20*6, peer)

	s := w.scheduler("a", cfg, ec2.Deps{})
	shared := peer.Share(w.now)
	jobstest.Check(t, s.Receive(w.now, shared))
	w.steps(20*6, s)
	w.checkSpent(s, cfg)
	w.checkSpent(w.restarted(s, cfg), cfg)

	tomorrow := w.now.Add(12 * time.Hour)
	jobstest.Check(t, s.Receive(tomorrow, shared))
	if got := s.Fleet(tomorrow).Spent; got != 0 {
		t.Errorf("the next day starts with $%.2f", got)
	}
}
