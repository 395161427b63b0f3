package tasks

import (
	"cmp"
	"slices"
	"time"

	"workmanager/jobs"
)

// asker is a worker that asks for jobs: of a kind, or of any ("") of one owner, or with
// neither of registered programs.
type asker struct{ kind, owner, worker string }

// offer is what a worker had when it last asked.
type offer struct {
	at         time.Time
	has        jobs.Needs
	unconfined string // see jobs.LeaseQuery
}

// mayHave reports whether the worker gets jobs of a kind and an owner.
func (a asker) mayHave(kind, owner string, registered bool) bool {
	return (a.kind == kind || a.kind == "" && registered == (a.owner == "")) && (a.owner == "" || a.owner == owner)
}

// note records that a worker asks, and reports whether others ask for the same.
func (t *Tasks) note(a asker, o offer) (others bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for b, last := range t.workers {
		if !t.there(b, last, o.at) {
			delete(t.workers, b)
			delete(t.busy, b.worker)
		} else if b.kind == a.kind && b.owner == a.owner && b.worker != a.worker {
			others = true
		}
	}
	if len(t.workers) < maxWorkers {
		t.workers[a], t.busy[a.worker] = o, o.at // its other kinds wait their turn
	}
	return others || slices.ContainsFunc(t.peersOffers(o.at), func(b jobs.WorkerOffer) bool {
		return b.Kind == a.kind && b.Owner == a.owner && b.Worker != a.worker
	})
}

// heard records that a worker is there, though it is too busy to ask.
func (t *Tasks) heard(worker string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.busy) < maxWorkers {
		t.busy[worker] = t.cfg.Now()
	}
}

// there reports whether a worker that made an offer still counts. t.mu is locked.
func (t *Tasks) there(a asker, o offer, now time.Time) bool {
	return now.Sub(o.at) <= workerTimeout || now.Sub(t.busy[a.worker]) <= workerTimeout
}

// Offers returns what the workers have that would get a job, if they can do it.
func (t *Tasks) Offers(j jobs.Job, registered bool) (all []jobs.Needs) {
	for a, o := range t.allOffers() {
		if a.mayHave(j.Kind, j.Owner, registered) && !t.cfg.Workers.IsQuarantined(a.worker) {
			all = append(all, o.has)
		}
	}
	return all
}

// Enrolled returns what the workers have that ask either node for registered programs, by name.
func (t *Tasks) Enrolled() map[string]jobs.Needs {
	out := map[string]jobs.Needs{}
	for a, o := range t.allOffers() {
		if a.kind == "" && a.owner == "" {
			out[a.worker] = o.has
		}
	}
	return out
}

// Unconfined counts the workers of both nodes that run registered programs without a sandbox, by cause.
func (t *Tasks) Unconfined() map[string]int {
	counts := map[string]int{}
	for _, o := range t.allOffers() {
		if o.unconfined != "" {
			counts[o.unconfined]++
		}
	}
	return counts
}

// ownOffers returns what the workers have that ask at this node.
func (t *Tasks) ownOffers() map[asker]offer {
	now, all := t.cfg.Now(), map[asker]offer{}
	t.mu.Lock()
	defer t.mu.Unlock()
	for a, o := range t.workers {
		if t.there(a, o, now) {
			all[a] = o
		}
	}
	return all
}

// allOffers is ownOffers for both nodes.
func (t *Tasks) allOffers() map[asker]offer {
	all := t.ownOffers()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, o := range t.peersOffers(t.cfg.Now()) {
		all[asker{o.Kind, o.Owner, o.Worker}] = offer{t.peerAt, o.Has, o.Unconfined}
	}
	return all
}

// peersOffers returns the workers that ask at the peer. t.mu is locked.
func (t *Tasks) peersOffers(now time.Time) []jobs.WorkerOffer {
	if now.Sub(t.peerAt).Abs() > dispatchTTL {
		return nil
	}
	return t.peer.Workers
}

// Workers returns the names of those that offer a kind to an owner, or to any for "".
func (t *Tasks) Workers(kind, owner string, registered bool) []string {
	names := []string{}
	for a := range t.allOffers() {
		if a.mayHave(kind, cmp.Or(owner, a.owner), registered) {
			names = append(names, a.worker)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// AllWorkers returns the names of the workers that ask either node for program jobs, and
// of the runs that execute their own.
func (t *Tasks) AllWorkers() map[string]bool {
	names := map[string]bool{}
	for a := range t.allOffers() {
		names[a.worker] = true
	}
	invocations := t.cfg.Store.Invocations()
	for _, v := range slices.Concat(invocations.Live()...) {
		if v.Slots > 0 {
			names[v.Worker] = true
		}
	}
	return names
}
