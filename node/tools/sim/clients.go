package sim

import (
	"encoding/binary"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// enqueue submits a client's batch. Some jobs are new, and others repeat an earlier idempotency key.
func (w *world) enqueue(n *node) {
	if !n.up {
		return
	}

	count := 1
	if w.chance(0.1) {
		count = 2 + w.rng.IntN(3)
	}

	batch := make([]jobs.Job, 0, count)
	ids := make([]jobs.ID, 0, count)
	for range count {
		j, wk := w.nextSubmission()
		if slices.Contains(ids, j.id) {
			continue
		}

		sub := jobs.Job{ID: j.id, V1: wk.v1, Iterations: wk.iterations, Priority: uint8(w.rng.IntN(2))}
		if wk.hasCheckpoints() { // a repeated key may request more checkpoints than the first time
			sub.Keep = uint16(w.step % 4)
		}
		if w.chance(0.05) {
			sub.Rank, sub.Result = jobs.Completed, wk.value() // simulate a hit in the result cache
		}
		if sub.Ended() || wk.iterations == 1 {
			j.ended = true
		}
		batch, ids = append(batch, sub), append(ids, j.id)
	}

	n.write("enqueue", ids, func() ([]jobs.Outcome, error) {
		n.enqueuing = true
		out, err := n.rows.Enqueue(ctx, batch)
		n.enqueuing = false

		for i := range out {
			j := w.job(ids[i])
			w.stats.Enqueued++
			switch {
			case out[i].Err != nil:
				w.stats.Conflicts++
			case out[i].Existed:
				w.stats.Repeated++
			default: // the client has created the job again, whatever happened to it before
				j.timesCreated++
				j.isRecreated = j.isRecreated || j.isDropped[0] || j.isDropped[1]
				j.isDropped, j.isAckedBoth, j.isPurgeAcked = [2]bool{}, false, false
			}
		}
		return out, err
	})
}

// checkLookup checks that a node does not report a recent job as unknown while only its peer has the job. It draws no random
// numbers, so that a seed still produces the events that it produced before this check was added.
func (w *world) checkLookup() {
	if len(w.jobs) == 0 {
		return
	}

	j := w.jobs[max(len(w.jobs)-1-w.step%8, 0)]
	for _, n := range w.nodes {
		peer := n.peer()
		if !n.up || n.shadow[j.i].exists || !peer.shadow[j.i].exists {
			continue
		}

		w.stats.Looks++
		if peer.up && w.link == [2]bool{true, true} { // the peer is reachable and has the job
			continue
		}
		if n.eng.Denies(peersync.ErrNoPeer) {
			w.violate("I17", j, "%v reports no such job, but it is on the disk of %v", n, peer)
		}
	}
}

// retry retries recent failed jobs. As in checkLookup, no random numbers are used.
func (w *world) retry() {
	n := w.nodes[w.step/3%2]
	if w.step%3 > 0 || !n.up {
		return
	}

	for _, j := range w.jobs[max(len(w.jobs)-20, 0):] {
		if p := &n.shadow[j.i]; !p.exists || p.job.Rank != jobs.Failed || p.job.Purged || p.job.Retries > 2 {
			continue
		}

		j.retried = true
		w.stats.Retried++
		n.call(func() {
			n.writeWithAck("retry", []jobs.ID{j.id}, func() ([]jobs.Outcome, error) {
				effects, err := n.rows.Record(ctx, []store.Fact{{ID: j.id, Apply: func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Retry(at()) }}})
				if err != nil {
					return nil, err
				}
				if e := &effects[0]; !e.Changed || e.Job.Ended() {
					w.violate("J1", j, "%v did not reopen the job: %+v", n, e.Job)
				}
				return []jobs.Outcome{{Job: effects[0].Job, LSeq: effects[0].LSeq}}, nil
			}, func() bool { return w.step%9 == 0 })
		})
		return
	}
}

// nextSubmission returns a job to submit, and the input to submit it with.
func (w *world) nextSubmission() (*job, jobInput) {
	if len(w.keyed) > 0 && w.chance(0.12) { // repeat a key, usually a recent one
		k := w.rng.IntN(len(w.keyed))
		if w.chance(0.7) {
			k = max(len(w.keyed)-1-w.rng.IntN(6), 0)
		}
		j := w.keyed[k]
		if len(j.inputs) < 4 && w.chance(0.1) {
			j.inputs = append(j.inputs, w.newInput())
		}
		return j, j.inputs[w.rng.IntN(len(j.inputs))]
	}

	j := &job{i: len(w.jobs), keyed: w.chance(1.0 / 3), inputs: []jobInput{w.newInput()}}
	j.id = jobs.ID{0: 1, 6: 0x70, 8: 0x80} // a UUID of version 7, or of version 8 for a job with an idempotency key
	if j.keyed {
		j.id[6] = 0x80
		w.keyed = append(w.keyed, j)
	}
	binary.BigEndian.PutUint32(j.id[1:], w.rng.Uint32())
	binary.BigEndian.PutUint32(j.id[12:], uint32(j.i+1<<20))

	w.jobs = append(w.jobs, j)
	for _, n := range w.nodes {
		n.shadow = append(n.shadow, shadowRow{})
	}
	for _, c := range w.clients {
		c.seen = append(c.seen, seenResult{})
	}
	return j, j.inputs[0]
}

func (w *world) newInput() jobInput {
	wk := jobInput{iterations: uint64(2 + w.rng.IntN(100))}
	if w.chance(0.05) {
		wk.iterations = 1
	}
	binary.BigEndian.PutUint64(wk.v1[:], w.rng.Uint64()|1)
	return wk
}

// pickJob returns a random job that a node has, or nil if a few draws find none. If open is true, it skips ended jobs.
func (w *world) pickJob(n *node, open bool) *job {
	for range 8 {
		if len(w.jobs) == 0 {
			return nil
		}
		k := w.rng.IntN(len(w.jobs))
		if w.chance(0.6) {
			k = max(len(w.jobs)-1-w.rng.IntN(60), 0)
		}
		if p := &n.shadow[k]; p.exists && (!open || !p.job.Ended()) {
			return w.jobs[k]
		}
	}
	return nil
}

// changeJob applies a random change to a job: a worker's report, or a client's cancel, purge or consuming pull.
func (w *world) changeJob(n *node) {
	if !n.up {
		return
	}
	x := w.rng.IntN(100)
	j := w.pickJob(n, x < 80)
	if j == nil {
		return
	}

	var what string
	var apply func(jobs.Job, store.Clock) (jobs.Job, bool)
	switch {
	case x < 50, x >= 95:
		what, apply = "complete", func(j jobs.Job, at store.Clock) (jobs.Job, bool) {
			j.Attempts++
			j, changed := j.Complete(jobInput{j.V1, j.Iterations}.value(), at())
			if changed && w.step%3 > 0 { // otherwise simulate a worker that sends no checkpoints
				j, _ = j.AddRungs(0, jobInput{j.V1, j.Iterations}.checkpoints(0, int(j.Keep)))
			}
			return j, changed
		}
	case x < 57:
		what, apply = "fail", func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Fail("no", at()) }
	case x < 66:
		what, apply = "cancel", func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) }
	case x < 74:
		what, apply = "checkpoint", func(j jobs.Job, _ store.Clock) (jobs.Job, bool) {
			done := j.Start().Done + 1 + uint64(w.step)%3
			j, changed := j.Advance(jobs.Progress{Done: done, Value: jobInput{j.V1, done}.value()})
			if n := j.Rungs.Len(); changed {
				j, _ = j.AddRungs(n, jobInput{j.V1, j.Iterations}.checkpoints(n, n+1))
			}
			return j, changed
		}
	case x < 80:
		what, apply = "lose", func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Lose(at()) }
	case x < 86:
		what, apply = "purge", func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Purge(at()) }
	default:
		what, apply = "consume", func(j jobs.Job, _ store.Clock) (jobs.Job, bool) {
			if j.Home != n.name {
				return j, false
			}
			w.job(j.ID).isDelivered = true // the result is marked as pulled and delivered at once
			return j.Pull()
		}
	}

	w.traceNodeEvent(what, j.i)
	facts := []store.Fact{{ID: j.id, Apply: apply}}
	commit := func() ([]jobs.Outcome, error) {
		effects, err := n.rows.Record(ctx, facts)
		if err != nil {
			return nil, err
		}

		e := &effects[0]
		if !e.Found {
			w.violate("I1", j, "%v lost the job", n)
		}
		if e.Job.Ended() {
			j.ended = true
		}
		if e.Changed {
			switch what {
			case "purge":
				w.stats.Purged++
			case "consume":
				w.stats.Pulled++
			}
			if e.Job.Ended() {
				w.stats.Ended++
			}
		}
		return []jobs.Outcome{{Job: e.Job, LSeq: e.LSeq, Existed: !e.Changed}}, nil
	}

	switch what {
	case "cancel", "purge", "consume":
		n.write(what, []jobs.ID{j.id}, commit)
	default:
		if _, err := commit(); err != nil {
			w.violate(what, j, "%v: %v", n, err)
		}
	}
}
