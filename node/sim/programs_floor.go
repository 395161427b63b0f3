package sim

import (
	"time"

	"workmanager/jobs"
)

// retain is a node's care for retention: a step of a floor round, and dropping.
func (w *kinds) retain(n *keeper) {
	if !n.up || w.retention == time.Hour {
		return
	}
	if w.chance(0.3) {
		count, err := n.rows.Refresh(ctx, n.now().Add(-2*w.retention), 20)
		n.check("floor", err)
		w.stats.Restamped += count
	}
	if n.round != nil {
		w.finishFloor(n)
	} else {
		w.proposeFloor(n)
	}
	if n.up && w.chance(0.5) {
		w.expire(n)
	}
}

func (w *kinds) proposeFloor(n *keeper) {
	req, due, err := n.eng.ProposeFloor(ctx)
	if n.check("floor", err); !due {
		return
	}
	w.stats.Rounds++
	to, starts := n.peer(), n.starts
	w.follow(to)
	w.send(letter{to: to, do: func() {
		reply, err := to.eng.AcceptFloor(ctx, req)
		if refused(err) {
			return
		}
		to.check("floor", err)
		w.send(letter{to: n, do: func() {
			if n.starts == starts {
				n.round = &reply
			}
		}})
	}})
}

func (w *kinds) finishFloor(n *keeper) {
	done, err := n.eng.FinishFloor(ctx, *n.round)
	if refused(err) {
		n.round = nil
		return
	}
	if n.check("floor", err); !done {
		return
	}
	w.tracef("%v raises the floor to %v", n, n.round.Floor.Sub(base))
	w.stats.Raised++
	if n.round.Floor.After(w.floor) {
		w.floor = n.round.Floor
	}
	n.round = nil
}

// expire drops what is below a node's floor. No row goes before its parked version.
func (w *kinds) expire(n *keeper) {
	count, err := n.rows.Expire(ctx)
	if n.check("floor", err); count == 0 {
		return
	}
	w.stats.Dropped += count
	was := n.shadow
	n.reread()
	floor, _ := n.rows.Floor()
	for _, j := range w.jobs {
		r := was[j.id]
		if r == nil || n.row(j.id) != nil {
			continue
		}
		w.tracef("%v drops job %d below %v", n, w.index(j.id), floor.Sub(base))
		if !r.Job.Ended() || !r.Job.Key().Before(w.floor) {
			w.violate("floor", j, "%v drops it, open or above the floor", n)
		}
		if p := n.rows.parked(j.id); p != nil && (p.Job.Ended() || !p.Job.Key().Before(floor)) {
			w.violate("floor", j, "%v drops it, and keeps its parked version", n)
		}
	}
}

// noteEnd is told of every row that is committed.
func (w *kinds) noteEnd(job *jobs.Job) {
	if j := w.job(job.ID); job.Ended() && (j.ended.IsZero() || job.Key().Before(j.ended)) {
		j.ended = job.Key()
	}
}

// retired reports whether a job has ended below the floor. The nodes still have to agree on
// it, but what its clients were told holds no longer.
func (w *kinds) retired(j *kindJob) bool { return !j.ended.IsZero() && j.ended.Before(w.floor) }
