package sim

import (
	"time"

	"workmanager/jobs"
)

// This file checks the simulation of program jobs. A write is "acknowledged as both" if the client is told that it is
// durable on both nodes.

// converge stops all faults, replicates until nothing changes and compares the two nodes.
func (w *programWorld) converge() {
	const maxRounds = 500
	w.tracef("faults end")
	w.link, w.faultRate, w.slowBlobs = [2]bool{true, true}, 0, false
	for _, n := range w.nodes {
		n.crashIn = 0
		if !n.up {
			n.start()
		}
	}

	for idleRounds, round := 0, 0; idleRounds < 4; round++ {
		if round == maxRounds {
			w.violate("rest", nil, "the nodes do not converge; versions are parked: %v, %v", w.nodes[0].rows.Parking().Any(), w.nodes[1].rows.Parking().Any())
		}

		heads := [2]jobs.LSeq{w.nodes[0].rows.Head(), w.nodes[1].rows.Head()}
		at := [2]jobs.Cursor{w.nodes[0].rows.Reading().Cursor, w.nodes[1].rows.Reading().Cursor}
		w.tick(1_100_000) // microseconds
		busy := len(w.net) > 0
		for _, n := range w.nodes {
			n.request = 0
			w.requestFeed(n)
			w.expire(n)
			if j := w.drainGroups(n); j != nil {
				busy = true
				if round == maxRounds-1 {
					w.violate("group", j, "stuck at %v", n)
				}
			}

			wants, err := n.rows.Wants(ctx, 100)
			must(err)
			for _, want := range wants {
				busy = true
				w.send(envelope{to: n.peer(), starts: n.starts, want: &want})
			}
		}

		if idleRounds++; busy || heads != [2]jobs.LSeq{w.nodes[0].rows.Head(), w.nodes[1].rows.Head()} ||
			at != [2]jobs.Cursor{w.nodes[0].rows.Reading().Cursor, w.nodes[1].rows.Reading().Cursor} {
			idleRounds = 0
		}
	}

	w.checkFiles()
	w.checkRows()
	w.checkReaders()

	w.cursor, w.endedCursor = "", "" // check again with new readers, which start from the beginning
	for _, j := range w.jobs {
		j.seen, j.seenEnds = false, nil
	}
	w.checkReaders()
}

// checkReaders checks that readers which change nodes reach the end of both feeds.
func (w *programWorld) checkReaders() {
	if !reachesEnd(w.rng, len(w.jobs), func(i, limit int) bool { return w.readResultsPage(w.nodes[i], limit) }) {
		w.violate("results", nil, "a client that changes nodes does not reach the end")
	}
	readEnded := func(i, limit int) bool {
		s, hasFeed := w.nodes[i].rows.(*fileProgramStore)
		return hasFeed && w.readEnded(w.nodes[i], s, limit)
	}
	if !reachesEnd(w.rng, len(w.jobs), readEnded) {
		w.violate("ended", nil, "a client that changes nodes does not reach the end")
	}
}

// checkRows compares the converged nodes with each other and with the acknowledgments. A job may vanish only if the
// disk with the only copy was lost (mayBeLost) before the other node had received the job (survivorHasRow).
func (w *programWorld) checkRows() {
	a, b := w.nodes[0], w.nodes[1]
	// Reload the shadows, because their rows may lack the jobs.Brief (description of a program job): commits report it
	// only once the node has a peer.
	a.reloadShadow()
	b.reloadShadow()

	for _, j := range w.jobs {
		x, y := a.row(j.id), b.row(j.id)
		switch {
		case (x == nil) != (y == nil):
			w.violate("rest", j, "exists at one node only: %v, %v", x != nil, y != nil)
		case x == nil:
			if j.accepted && !w.isRetired(j) && (!j.mayBeLost || j.survivorHasRow) {
				w.violate("kept", j, "accepted, but at neither node; only copy lost with a disk: %v", j.mayBeLost)
			}
			continue
		case !x.Job.Equal(y.Job):
			w.violate("rest", j, "the rows differ after convergence\na %+v\nb %+v", x.Job, y.Job)
		}

		if a := jobs.Receive(x, *y, time.Time{}); a.Changed {
			w.violate("rest", j, "the briefs differ: %+v and %+v", x.Brief, y.Brief)
		}
		w.checkAttempts(j, x.Brief, y.Brief)

		if w.isRetired(j) {
			continue
		}
		if x.Job.Missing && (j.isAcked || !j.mayBeLost) {
			w.violate("kept", j, "the input is missing; acknowledged as both: %v", j.isAcked)
		}
		if j.isAcked && !isAtLeast(&x.Job, &j.ackedState) {
			w.violate("kept", j, "acknowledged as %v on both, but now %v", j.ackedState.Rank, x.Job.Rank)
		}
		if j.isPurgeAcked && !x.Job.Purged {
			w.violate("purge", j, "reappeared after a purge on both")
		}
	}
}

// checkFiles checks that each converged node has exactly the blobs referenced by rows.
func (w *programWorld) checkFiles() {
	for _, n := range w.nodes {
		referenced := map[jobs.Value]int64{}
		n.forEachRow(func(r *jobs.Row) {
			if at := n.row(r.Job.ID); at == nil || at.LSeq != r.LSeq {
				w.violate("rest", w.job(r.Job.ID), "%v has the job at lseq %d, which its commits did not report", n, r.LSeq)
			}
			if r.Job.Purged || r.Job.Expired {
				return
			}

			if r.Job.Rank == jobs.Failed && n.rows.cachesInputs() {
				for _, p := range w.job(r.Job.ID).inputs {
					referenced[blobOf(p).Sum] = int64(len(p))
				}
			}
			for _, c := range r.Contents() {
				referenced[c.Sum] = c.Size
				if !n.rows.has(c) {
					w.violate("content", w.job(r.Job.ID), "%v has the job as %v but lacks a blob", n, r.Job.Rank)
				}
			}
		})

		if left := n.rows.countOrphans(referenced); left != 0 {
			w.violate("left", nil, "%v keeps %d unreferenced blobs", n, left)
		}
		if n.rows.Parking().Any() {
			w.violate("rest", nil, "%v still has parked versions", n)
		}
	}
}

// isAtLeast reports whether the first state of a job, now, is at least as advanced as the second, was.
func isAtLeast(now, was *jobs.Job) bool {
	switch {
	case now.Purged || was.Purged || now.Missing:
		return now.Purged
	case max(now.Rank, was.Rank) <= jobs.Failed && now.Retries != was.Retries:
		return now.Retries > was.Retries
	}
	return now.Rank >= was.Rank
}

// checkAt checks that a job is in effect at a node, in the given state or a later state.
func (w *programWorld) checkAt(n *programNode, invariant string, job *jobs.Job) {
	switch j, r := w.job(job.ID), n.row(job.ID); {
	case w.isRetired(j):
	case r == nil:
		w.violate(invariant, j, "reported as %v on both, but not in effect at %v", job.Rank, n)
	case !isAtLeast(&r.Job, job):
		w.violate(invariant, j, "reported as %v on both after %d retries, but %v has it as %v after %d, missing %v", job.Rank, job.Retries, n, r.Job.Rank, r.Job.Retries, r.Job.Missing)
	}
}

// checkCaughtUp checks that a node which has caught up has every job acknowledged as both.
func (w *programWorld) checkCaughtUp(n *programNode) {
	w.tracef("%v has caught up", n)
	for _, j := range w.jobs {
		if j.isAcked {
			w.checkAt(n, "whole", &j.ackedState)
		}
	}
}

// checkPurged checks that nothing of a purged job is left at a node.
func (w *programWorld) checkPurged(n *programNode, j *programJob) {
	if !n.up || w.uploading == j || w.isRetired(j) {
		return
	}
	if r := n.row(j.id); r == nil || !r.Job.Purged || n.rows.Parked(j.id) {
		w.violate("purge", j, "not purged at %v, or still parked", n)
	}
	for _, b := range j.unique {
		if c := blobOf(b); n.rows.file(c) != nil || n.rows.isInline(c) {
			w.violate("purge", j, "purged, but %v still has its bytes", n)
		}
	}
}

// expectParkedUnchanged returns a function which checks that a stale message has not replaced the parked
// version of a job.
func (w *programWorld) expectParkedUnchanged(n *programNode, id jobs.ID, source string) func() {
	was := n.rows.parked(id)
	return func() {
		if now := n.rows.parked(id); now != nil && (was == nil || was.LSeq != now.LSeq) {
			w.violate("parked", w.job(id), "%v parks %s", n, source)
		}
	}
}
