package sim

import (
	"time"

	"workmanager/jobs"
)

// stepRetention advances a simulated floor round by a step, and may drop expired rows. It may also call Refresh,
// which restarts the retention of old open jobs, so that they do not keep the floor from rising.
func (w *programWorld) stepRetention(n *programNode) {
	if !n.up || w.retention == time.Hour { // an hour stands for a simulation without expiry
		return
	}
	if w.chance(0.3) && n.eng.MayRefresh() {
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

func (w *programWorld) proposeFloor(n *programNode) {
	req, due, err := n.eng.ProposeFloor(ctx)
	if n.check("floor", err); !due {
		return
	}
	w.stats.Rounds++
	to, starts := n.peer(), n.starts
	w.requestFeed(to)
	w.send(envelope{to: to, do: func() {
		reply, err := to.eng.AcceptFloor(ctx, req)
		if isRefusal(err) {
			return
		}
		to.check("floor", err)
		w.send(envelope{to: n, do: func() {
			if n.starts == starts {
				n.round = &reply
			}
		}})
	}})
}

func (w *programWorld) finishFloor(n *programNode) {
	done, err := n.eng.FinishFloor(ctx, *n.round)
	if isRefusal(err) {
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

// expire drops the rows below a node's floor. It checks that a node which drops a job's row does not keep the job's parked
// version (a newer row still waiting for blobs), unless that version is open and itself below the floor.
func (w *programWorld) expire(n *programNode) {
	count, err := n.rows.Expire(ctx)
	if n.check("floor", err); count == 0 {
		return
	}
	w.stats.Dropped += count
	was := n.shadow // the simulator's copy of the node's rows
	n.reloadShadow()
	floor, _ := n.rows.Floor()
	for _, j := range w.jobs {
		r := was[j.id]
		if r == nil || n.row(j.id) != nil {
			continue
		}
		w.tracef("%v drops job %d below %v", n, w.index(j.id), floor.Sub(base))
		if !r.Job.Ended() || !r.Job.Key().Before(w.floor) {
			w.violate("floor", j, "%v dropped a job that is open or above the floor", n)
		}
		if p := n.rows.parked(j.id); p != nil && (p.Job.Ended() || !p.Job.Key().Before(floor)) {
			w.violate("floor", j, "%v dropped the row but kept its parked version", n)
		}
	}
}

// recordEnd updates programJob.ended, on which isRetired is based. It is called for every committed row.
func (w *programWorld) recordEnd(job *jobs.Job) {
	if j := w.job(job.ID); job.Ended() && (j.ended.IsZero() || job.Key().Before(j.ended)) {
		j.ended = job.Key()
	}
}

// isRetired reports whether a job ended below the floor. The nodes must still agree on such a job,
// but the guarantees to clients about the job no longer apply.
func (w *programWorld) isRetired(j *programJob) bool {
	return !j.ended.IsZero() && j.ended.Before(w.floor)
}
