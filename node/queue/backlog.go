package queue

import (
	"context"
	"errors"
	"strings"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
)

// The fleet's scheduler reads the pair's backlog from the queue, and sends orders to
// workers through it.
var _ ec2.Backlog = (*Queue)(nil)

// directive is an order of the scheduler, which a worker gets with the answer to its next
// call.
type directive struct {
	jobs.Orders
	delivered bool // the order to drain was sent, in an answer that may have been lost
}

// maxInstanceName bounds the names of workers that may belong to the fleet: the nodes
// exchange them in heartbeats.
const maxInstanceName = 32

// ofFleet reports whether a worker may run on an instance of the fleet, going by its
// name. The scheduler ignores all others, which an operator started.
func ofFleet(w *jobs.Worker) bool {
	return w.Instance != "" && fleetName(w.Name)
}

// fleetName reports whether an instance of a fleet may have this name.
func fleetName(name string) bool {
	return len(name) <= maxInstanceName && (strings.HasPrefix(name, "i-") || strings.HasPrefix(name, ec2.ProcessPrefix))
}

// errSizing is returned while the jobs found at the start are being counted.
var errSizing = errors.New("the jobs of the database are being counted")

// Demand returns the backlog. It visits each worker but no job. See ec2.Backlog.
func (q *Queue) Demand(context.Context) (ec2.Demand, error) {
	open, arrived, known := q.store.Sizes()
	if !known {
		return ec2.Demand{}, errSizing
	}
	d := ec2.Demand{Open: open, Arrived: arrived, Quarantined: q.quarantined()}
	var leased int64
	if p := q.pair.Peer(); p.LoadFresh {
		leased = p.Load.Leased
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	d.Queued = max(open.Jobs()-leased-int64(q.table.Leased()), 0)
	if q.paused { // no machine would get any of them
		d.Open, d.Queued = new(jobs.Sizes), 0
	}
	at := map[string]int{} // index in d.Workers, by instance
	for key, s := range q.workers {
		if !ofFleet(&s.worker) {
			continue
		}
		w := ec2.Worker{
			Instance: s.worker.Name, Lanes: max(s.worker.Cores, 1) * max(s.worker.Lanes, 1), Rate: s.worker.Rate,
			Leases: q.table.LeasesOf(key), Remaining: q.table.LeftOf(key).Float(), LeasedAt: s.leasedAt, SeenAt: s.at,
		}
		w.Leased = w.Leases > 0 || !w.LeasedAt.IsZero()
		i, twice := at[w.Instance]
		if !twice {
			at[w.Instance] = len(d.Workers)
			d.Workers = append(d.Workers, w)
			continue
		}
		d.Workers[i] = mergeRestarted(d.Workers[i], w) // its worker was restarted
	}
	return d, nil
}

// quarantined returns the instances whose worker is quarantined, with the reason.
func (q *Queue) quarantined() map[string]string {
	out := map[string]string{}
	rows, _ := q.Quarantines()
	for _, r := range rows {
		if r.Barred && !r.Inside && fleetName(r.Worker) {
			out[r.Worker] = r.Reason
		}
	}
	return out
}

// mergeRestarted merges the entries of one instance whose worker was restarted: the
// latest report counts, and leases add up.
func mergeRestarted(a, b ec2.Worker) ec2.Worker {
	if b.SeenAt.After(a.SeenAt) {
		a, b = b, a
	}
	a.Leases, a.Remaining, a.Leased = a.Leases+b.Leases, a.Remaining+b.Remaining, a.Leased || b.Leased
	if a.LeasedAt.IsZero() || !b.LeasedAt.IsZero() && b.LeasedAt.Before(a.LeasedAt) {
		a.LeasedAt = b.LeasedAt
	}
	return a
}

// Order replaces the orders for workers. Workers that wait for a job get theirs at once.
// See ec2.Backlog.
func (q *Queue) Order(_ context.Context, o ec2.Orders) error {
	fresh := make(map[string]directive, len(o.Drain)+len(o.Idle))
	for id, ttl := range o.Idle {
		if ttl <= 0 {
			ttl = jobs.IdleForEver
		}
		fresh[id] = directive{Orders: jobs.Orders{Idle: ttl}}
	}
	for _, id := range o.Drain {
		fresh[id] = directive{Orders: jobs.Orders{Drain: true}}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	added := 0
	for id, t := range fresh {
		switch was := q.directives[id]; {
		case !t.Drain:
		case was.Drain:
			fresh[id] = was
		default:
			added++
		}
	}
	q.directives = fresh
	q.available(added)
	return nil
}

// Orders returns the orders to send with the answer to a worker's call. See web.Leaser.
func (q *Queue) Orders(w jobs.Worker) jobs.Orders {
	quarantine := q.verifier.QuarantineReason(w)
	q.mu.Lock()
	defer q.mu.Unlock()
	t, ok := q.directives[w.Name]
	if !ok || w.Instance == "" {
		return jobs.Orders{Quarantined: quarantine}
	}
	if t.Drain && !t.delivered {
		t.delivered = true
		q.directives[w.Name] = t
	}
	t.Quarantined = quarantine
	return t.Orders
}

// Barred reports whether the remote worker of that name drains or is quarantined.
func (q *Queue) Barred(name string) bool {
	w := jobs.Worker{Name: name, Instance: "any"} // both go by the name
	quarantined := q.verifier.QuarantineReason(w) != ""
	q.mu.Lock()
	defer q.mu.Unlock()
	draining, _ := q.draining(&w)
	return draining || quarantined
}

// Quarantined returns the names of the quarantined workers outside the nodes, with the reasons.
func (q *Queue) Quarantined() map[string]string {
	rows, _ := q.verifier.Quarantines()
	var reasons map[string]string
	for i := range rows {
		if r := &rows[i]; r.Barred && !r.Inside {
			if reasons == nil {
				reasons = map[string]string{}
			}
			reasons[r.Worker] = r.Reason
		}
	}
	return reasons
}

// IsQuarantined reports whether the worker of that name, outside the nodes, is quarantined.
func (q *Queue) IsQuarantined(name string) bool {
	return q.verifier.QuarantineReason(jobs.Worker{Name: name, Instance: "any"}) != ""
}

// draining reports whether the worker gets no more leases, and whether it was informed.
// q.mu is held.
func (q *Queue) draining(w *jobs.Worker) (draining, informed bool) {
	if w.Instance == "" {
		return false, false
	}
	t := q.directives[w.Name]
	return t.Drain, t.delivered
}

// answerDraining answers a worker that must drain: at once the first time, so that it
// learns of the order, and then only when its wait ends, since it may be one that ignores
// the order. It reports whether the worker must drain.
func (q *Queue) answerDraining(ctx context.Context, w jobs.Worker, timeout <-chan time.Time) bool {
	q.mu.Lock()
	draining, informed := q.draining(&w)
	if draining {
		q.noteWorker(q.now(), w)
	}
	q.mu.Unlock()
	if informed {
		q.waitForRetry(ctx, timeout, nil)
	}
	return draining
}
