package hashjobs

import (
	"context"
	"errors"
	"maps"
	"strings"
	"time"

	"workmanager/ec2"
	"workmanager/jobs"
)

// This file connects the leaser to the fleet's scheduler. The scheduler reads the backlog of hash jobs, and its
// instructions reach the workers in the queue's responses.

// maxInstanceName bounds the names of workers that may belong to the fleet: the nodes exchange the
// names in heartbeats.
const maxInstanceName = 32

// isFleetWorker reports whether a worker's name is valid for an instance of the fleet. The
// scheduler ignores other workers, which an operator started.
func isFleetWorker(w *jobs.Worker) bool {
	return w.Instance != "" && isFleetName(w.Name)
}

func isFleetName(name string) bool {
	return len(name) <= maxInstanceName && (strings.HasPrefix(name, "i-") || strings.HasPrefix(name, ec2.ProcessPrefix))
}

// errCounting is returned at startup, while the stored jobs are being counted.
var errCounting = errors.New("the stored jobs are still being counted")

// Demand returns the backlog, measured in hash iterations. Its cost is proportional to the number of workers, and not
// of jobs. See ec2.Backlog.
func (l *leaser) Demand(context.Context) (ec2.Demand, error) {
	open, arrived, known := l.store.JobTable.Sizes()
	if !known {
		return ec2.Demand{}, errCounting
	}

	d := ec2.Demand{Open: open, Arrived: arrived, Quarantined: l.roster.Quarantined()}
	maps.DeleteFunc(d.Quarantined, func(name, _ string) bool { return !isFleetName(name) })

	var leased int64
	if p := l.pair.Peer(); p.LoadFresh {
		leased = p.Load.Leased
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	d.Queued = max(open.Jobs()-leased-int64(l.table.Leased()), 0)
	// While the queue is paused, a new instance would get no jobs.
	if l.paused {
		d.Open, d.Queued = new(jobs.Sizes), 0
	}

	at := map[string]int{} // index in d.Workers, by instance
	for key, s := range l.workers {
		if !isFleetWorker(&s.worker) {
			d.Others = append(d.Others, ec2.Worker{Leases: l.table.LeasesOf(key), Remaining: l.table.LeftOf(key).Float()})
			continue
		}

		w := ec2.Worker{
			Instance: s.worker.Name, Lanes: max(s.worker.Cores, 1) * max(s.worker.Lanes, 1), Rate: s.worker.Rate,
			Leases: l.table.LeasesOf(key), Remaining: l.table.LeftOf(key).Float(), LeasedAt: s.leasedAt, SeenAt: s.at,
		}
		w.Leased = w.Leases > 0 || !w.LeasedAt.IsZero()

		i, isDuplicate := at[w.Instance]
		if !isDuplicate {
			at[w.Instance] = len(d.Workers)
			d.Workers = append(d.Workers, w)
			continue
		}
		d.Workers[i] = d.Workers[i].Merge(w) // the instance's worker was restarted
	}
	return d, nil
}

// Instruct replaces the instructions for workers. Long-polling workers get them at once. See
// ec2.Backlog.
func (l *leaser) Instruct(_ context.Context, o ec2.Instructions) error {
	instructions := make(map[string]jobs.Instructions, len(o.Drain)+len(o.Idle))
	for name, ttl := range o.Idle {
		if ttl <= 0 {
			ttl = jobs.IdleForEver
		}
		instructions[name] = jobs.Instructions{Idle: ttl}
	}
	for _, name := range o.Drain {
		instructions[name] = jobs.Instructions{Drain: true}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.wakeWorkers(l.roster.SetInstructions(instructions))
	return nil
}

// handleDraining reports whether a worker is draining. Until the drain order has been sent, it returns at once so that
// the response delivers the instruction. After that it waits for the end of the long poll, because a worker that ignores the
// order would otherwise poll in a tight loop.
func (l *leaser) handleDraining(ctx context.Context, w jobs.Worker, timeout <-chan time.Time) bool {
	isDraining, isSent := l.roster.Draining(w)
	if isDraining {
		l.mu.Lock()
		l.recordWorker(l.now(), w)
		l.mu.Unlock()
	}
	if isSent {
		l.await(ctx, timeout, nil)
	}
	return isDraining
}
