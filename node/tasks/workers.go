package tasks

import (
	"time"

	"workmanager/jobs"
)

// asker is a worker that asks for jobs: of a kind, or of any ("") of one owner.
type asker struct{ kind, owner, worker string }

// offer is what a worker had when it last asked.
type offer struct {
	at  time.Time
	has jobs.Needs
}

// mayHave reports whether the worker gets jobs of a kind and an owner.
func (a asker) mayHave(kind, owner string) bool {
	return (a.kind == "" || a.kind == kind) && (a.owner == "" || a.owner == owner)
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
		t.workers[a] = o
	}
	return others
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
func (t *Tasks) Offers(j jobs.Job) (has []jobs.Needs) {
	now := t.cfg.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for a, o := range t.workers {
		if t.there(a, o, now) && a.mayHave(j.Kind, j.Owner) {
			has = append(has, o.has)
		}
	}
	return has
}
