package ec2

import (
	"slices"
	"time"

	"workmanager/jobs"
)

// Order takes an operator's order for an instance: Drain or Terminate. The leading node carries out
// the order with the next decision; the other node forwards the order.
func (s *Scheduler) Order(id string, do Verb) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.machines[id]
	if m != nil && m.dead() || m == nil && !s.hasWorker(id) {
		return jobs.Errorf(jobs.CodeNotFound, "instance %s is not in the fleet", id)
	}
	s.addOrder(id, do)
	return nil
}

// hasWorker reports whether a worker on that instance reports to either node: only the
// other node may see the machine.
func (s *Scheduler) hasWorker(id string) bool {
	_, there := s.peer.workers[id]
	return there || slices.ContainsFunc(s.localWorkers, func(w Worker) bool { return w.Instance == id })
}

// addOrder keeps an order. Termination cannot be revoked.
func (s *Scheduler) addOrder(id string, do Verb) {
	if was := s.operatorOrders[id].do; was == do || was == Terminate || was == "" && len(s.operatorOrders) >= maxOrders {
		return
	}
	s.operatorOrders[id] = operatorOrder{do: do}
	s.wakeSoon()
}

// operatorOrder is an order with the time since when its instance is unknown.
type operatorOrder struct {
	do    Verb
	since time.Time
}

// maxOrders bounds the orders that are kept.
const maxOrders = MaxWorkers

// dropOldOrders drops the orders for instances that have ended or stay unknown.
func (s *Scheduler) dropOldOrders(now time.Time) {
	for id, a := range s.operatorOrders {
		switch m := s.machines[id]; {
		case m != nil && m.dead():
			delete(s.operatorOrders, id)
		case m != nil || s.hasWorker(id):
			s.operatorOrders[id] = operatorOrder{do: a.do}
		case a.since.IsZero():
			s.operatorOrders[id] = operatorOrder{a.do, now}
		case now.Sub(a.since) > registerLimit:
			delete(s.operatorOrders, id)
		}
	}
}

// Pause keeps the schedulers of both nodes from launching, or ends that. Instances that
// are not needed still end.
func (s *Scheduler) Pause(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if on != s.pausedByOperator() {
		s.paused.toggles++
		s.wakeSoon()
	}
}

func (s *Scheduler) pausedByOperator() bool { return s.paused.toggles%2 == 1 }
