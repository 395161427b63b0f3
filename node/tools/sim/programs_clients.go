package sim

import (
	"encoding/binary"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/space"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// This file simulates the clients of program jobs, and checks the nodes' guarantees to them. w.t is the
// simulated time in microseconds, n.eng is a node's replication engine, and violate reports a broken guarantee. A job
// with Missing set has lost its input in a disk fault.

// pendingWrite is a committed write waiting for the peer's confirmation.
type pendingWrite struct {
	w          *peersync.Wait
	j          *programJob
	job        jobs.Job
	purge      bool
	diskFaults int // total disk faults of both nodes when the write began
	until      int64
}

func (w *programWorld) submit(n *programNode) {
	if !n.up {
		return
	}

	var j *programJob
	if len(w.jobs) > 0 && w.chance(0.25) {
		j = w.jobs[w.rng.IntN(len(w.jobs))]
	} else {
		j = &programJob{id: jobs.ID{0: 1, 6: 0x80, 8: 0x80}}
		binary.BigEndian.PutUint32(j.id[12:], uint32(len(w.jobs)+1<<20))
		for i := range 3 {
			j.unique = append(j.unique, w.blob(sharedBlobs+3*len(w.jobs)+i))
		}
		for range w.rng.IntN(4) {
			part := j.unique[2]
			if w.chance(0.7) {
				part = w.blob(w.rng.IntN(sharedBlobs))
			}
			j.inputs = append(j.inputs, part)
		}

		j.spec = jobs.TaskSpec{ID: j.id, Action: jobs.Action{Kind: "k", Args: []jobs.Arg{jobs.Arg(fmt.Sprint(len(w.jobs)))}}}
		w.schedule(&j.spec, n.now())
		w.joinGroup(&j.spec)
		w.jobs = append(w.jobs, j)
	}

	spec, starts := j.spec, n.starts
	spec.Files = nil
	var held []jobs.Upload
	w.uploading = j
	defer func() {
		w.uploading = nil
		for _, u := range held {
			u.Release()
		}
	}()

	for i, c := range j.inputs {
		u, err := n.rows.upload(c, space.NewJob)
		if err != nil {
			w.violate("submit", j, "%v: %v", n, err)
		}
		held = append(held, u)
		if i == 0 {
			spec.Input = u
		} else {
			spec.Files = append(spec.Files, jobs.TaskSpecFile{Path: fmt.Sprint("f", i), Upload: u})
		}
		if w.chance(0.1) { // a slow upload, interleaved with other events
			w.tick(stepMicros)
			if !n.up || n.starts != starts {
				return
			}
		}
	}

	w.stats.Enqueued++
	n.write(j, false, func() (jobs.Outcome, error) {
		out, err := n.rows.Submit(ctx, []jobs.TaskSpec{spec})
		if jobs.CodeOf(err) == jobs.CodeConflict { // SQLite's store refuses the key of a purged job
			return jobs.Outcome{Err: err}, nil
		}
		if err != nil {
			return jobs.Outcome{}, err
		}
		if out[0].Err == nil {
			j.accepted, j.mayBeLost = true, false
		}
		return out[0], nil
	})
}

// write performs a client's write. Like the real node, write registers the wait before the commit.
func (n *programNode) write(j *programJob, purge bool, commit func() (jobs.Outcome, error)) {
	w := n.w
	p := &pendingWrite{w: n.eng.Expect([]jobs.ID{j.id}), j: j, purge: purge, diskFaults: w.diskFaults(), until: w.t + 2_000_000}
	out, err := commit()
	if err != nil {
		w.violate("write", j, "%v: %v", n, err)
	}
	switch {
	case out.Err != nil, out.Job.Missing: // the client gets no guarantee to check
		n.eng.Drop(p.w, 0)
		return
	case out.Existed:
		n.eng.SetLSeq(p.w, 0, out.LSeq)
	}
	p.job = out.Job
	n.waits = append(n.waits, p)
}

func (n *programNode) ackWrites() {
	w := n.w
	kept := n.waits[:0]
	for _, p := range n.waits {
		if _, decided := n.eng.Confirmed(p.w); !decided && w.t < p.until {
			kept = append(kept, p)
			continue
		}

		if durability := n.eng.TimeOut(p.w, jobs.AckDefault); !durability[0].Both { // ends the wait
			w.stats.Local++
			continue
		}
		w.stats.Both++
		w.checkConfirmed(n, p)
	}

	clear(n.waits[len(kept):])
	n.waits = kept
}

// checkConfirmed checks a write acknowledged as durable on both nodes: the peer must have the job
// and the blobs, at the same jobs.Rank (open < failed < cancelled < completed) or above.
func (w *programWorld) checkConfirmed(n *programNode, p *pendingWrite) {
	if p.diskFaults != w.diskFaults() {
		return // a disk fault may have destroyed the confirmed copy
	}
	w.tracef("%v: job %d is on both as %v", n, w.index(p.j.id), p.job.Rank)
	w.checkAt(n.peer(), "both", &p.job)
	if p.purge {
		p.j.isPurgeAcked = true
		w.checkPurged(n.peer(), p.j)
	}
	if !p.j.isAcked || isAtLeast(&p.job, &p.j.ackedState) {
		p.j.ackedState, p.j.isAcked = p.job, true
	}
}

func (w *programWorld) diskFaults() int { return w.nodes[0].diskFaults + w.nodes[1].diskFaults }

// pickRow returns a random applied row (not waiting for blobs) of a node, or nil if a few draws find none.
func (w *programWorld) pickRow(n *programNode, open bool) *jobs.Row {
	return w.pickIf(n, func(j *jobs.Job) bool { return !open || !j.Ended() })
}

func (w *programWorld) pickIf(n *programNode, fits func(*jobs.Job) bool) *jobs.Row {
	for range 12 {
		if len(w.jobs) == 0 {
			return nil
		}
		k := w.rng.IntN(len(w.jobs))
		if w.chance(0.6) {
			k = max(len(w.jobs)-1-w.rng.IntN(20), 0)
		}
		if r := n.row(w.jobs[k].id); r != nil && fits(&r.Job) {
			return r
		}
	}
	return nil
}

// complete completes an open job with either of two valid outputs.
func (w *programWorld) complete(n *programNode) {
	if !n.up {
		return
	}
	if r := w.pickRow(n, true); r != nil {
		w.completeJob(n, w.job(r.Job.ID))
	}
}

func (w *programWorld) completeJob(n *programNode, j *programJob) {
	u, err := n.rows.upload(j.unique[w.rng.IntN(2)], space.Output)
	if err != nil {
		w.violate("give", j, "%v: %v", n, err)
	}
	defer u.Release()
	w.stats.Ended++
	n.write(j, false, func() (jobs.Outcome, error) { return n.rows.complete(j.id, u) })
}

// change cancels, purges or fails a job, or expires the output.
func (w *programWorld) change(n *programNode) {
	if !n.up {
		return
	}

	r, how := w.pickRow(n, w.chance(0.5)), w.rng.IntN(5)
	if w.fewJobs && w.chance(0.9) {
		how = 3
	}
	if how < 2 && w.chance(0.4) {
		if want, ok := w.pickMissing(n); ok && n.row(want.ID) == nil {
			r = n.rows.parked(want.ID)
		}
	}
	if r == nil {
		return
	}

	j := w.job(r.Job.ID)
	switch how {
	case 0:
		n.record(j, false, func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Cancel(at()) })
		if now := n.row(j.id); !r.Job.Ended() && (now == nil || !now.Job.Ended()) {
			w.violate("cancel", j, "%v did not cancel the job", n)
		}
	case 1:
		j.purged = true
		w.stats.Purged++
		n.record(j, true, func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Purge(at()) })
		w.checkPurged(n, j)
	case 2:
		n.record(j, false, func(j jobs.Job, _ store.Clock) (jobs.Job, bool) { return j.Expire() })
	default:
		n.record(j, false, func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Fail("no", at()) })
	}
}

// record applies a state change as a client's write.
func (n *programNode) record(j *programJob, purge bool, apply func(jobs.Job, store.Clock) (jobs.Job, bool)) {
	n.write(j, purge, func() (jobs.Outcome, error) {
		e, err := n.rows.Record(ctx, []store.Fact{{ID: j.id, Apply: apply}})
		if err != nil {
			return jobs.Outcome{}, err
		}
		if !e[0].Found {
			e[0].Err = jobs.Errorf(jobs.CodeNotFound, "job %v is not here", j.id)
		}
		return jobs.Outcome{Job: e[0].Job, LSeq: e[0].LSeq, Existed: !e[0].Changed, Err: e[0].Err}, nil
	})
}

// retry retries a failed job, with the stored inputs or with newly uploaded copies.
func (w *programWorld) retry(n *programNode) {
	r := w.pickIf(n, func(j *jobs.Job) bool { return j.Rank == jobs.Failed && !j.Missing && !j.Purged })
	if !n.up || r == nil {
		return
	}

	j := w.job(r.Job.ID)
	if w.chance(0.7) {
		var held []jobs.Upload
		for _, b := range j.inputs {
			u, err := n.rows.upload(b, space.NewJob)
			n.check("retry", err)
			defer u.Release()
			held = append(held, u)
		}
		n.check("retry", n.rows.KeepInputs(ctx, j.id, held))
	}

	j.retries = max(j.retries, r.Job.Retries+1)
	n.record(j, false, func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Retry(at()) })
	if n.row(j.id).Job.Retries > r.Job.Retries {
		w.stats.Retried++
	}
}

func (w *programWorld) readResults(n *programNode) {
	if n.up {
		w.readResultsPage(n, 1+w.rng.IntN(100))
	}
}

// readResultsPage reads a page of results from either node with a single cursor. After the last page
// the client must have seen every result at the node.
func (w *programWorld) readResultsPage(n *programNode, limit int) (more bool) {
	got, err := n.rows.Results(ctx, jobs.ResultsQuery{Kind: "k", After: w.cursor, Limit: limit, PeerBoot: peerBoot(n.eng)})
	n.check("results", err)

	w.cursor = got.Cursor
	w.stats.Results += len(got.Results)
	w.tracef("%v returns %d results", n, len(got.Results))
	for i := range got.Results {
		w.job(got.Results[i].ID).seen = true
	}

	for _, j := range w.jobs {
		if got.More || j.seen || j.purged {
			continue
		}
		if r := n.row(j.id); r != nil && r.Job.Rank == jobs.Completed && !w.isRetired(j) {
			w.violate("results", j, "the cursor skipped the job's result at %v", n)
		}
	}
	return got.More
}

// checkListed checks that a job listed as replicated is applied at the peer, with all blobs.
func (w *programWorld) checkListed(n *programNode) {
	if !n.up || n.knownFaults != w.diskFaults() { // without a peer request sent after the latest disk fault, n's view is stale
		return
	}
	for range 8 {
		if r := w.pickRow(n, false); r != nil && len(r.Contents()) > 0 && n.eng.ReplicatedWithBlobs(r.LSeq).Both {
			w.stats.Looks++
			w.checkAt(n.peer(), "shown", &r.Job)
		}
	}
}
