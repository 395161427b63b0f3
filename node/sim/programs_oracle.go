package sim

import (
	"time"

	"workmanager/jobs"
)

// rest heals everything, lets both nodes read each other and compares them.
func (w *kinds) rest() {
	w.tracef("rest")
	w.link, w.calm, w.slow = [2]bool{true, true}, 0, false
	for _, n := range w.nodes {
		n.crashIn = 0
		if !n.up {
			n.start()
		}
	}
	for quiet, round := 0, 0; quiet < 4; round++ {
		if round == 500 {
			w.violate("rest", nil, "the nodes do not come to rest; versions are parked: %v, %v", w.nodes[0].rows.Parking().Any(), w.nodes[1].rows.Parking().Any())
		}
		heads := [2]jobs.LSeq{w.nodes[0].rows.Head(), w.nodes[1].rows.Head()}
		at := [2]jobs.Cursor{w.nodes[0].rows.Reading().Cursor, w.nodes[1].rows.Reading().Cursor}
		w.tick(1_100_000)
		busy := len(w.net) > 0
		for _, n := range w.nodes {
			n.asked = 0
			w.follow(n)
			w.expire(n)
			wants, err := n.rows.Wants(ctx, 100)
			if err != nil {
				panic(machineError{err})
			}
			for _, want := range wants {
				busy = true
				w.send(letter{to: n.peer(), starts: n.starts, want: &want})
			}
		}
		if quiet++; busy || heads != [2]jobs.LSeq{w.nodes[0].rows.Head(), w.nodes[1].rows.Head()} ||
			at != [2]jobs.Cursor{w.nodes[0].rows.Reading().Cursor, w.nodes[1].rows.Reading().Cursor} {
			quiet = 0
		}
	}
	w.checkFiles()
	w.checkRows()
}

// checkRows compares the nodes at rest with each other, and with what clients were told.
func (w *kinds) checkRows() {
	a, b := w.nodes[0], w.nodes[1]
	a.reread() // commits tell of no brief before there is a peer
	b.reread()
	for _, j := range w.jobs {
		x, y := a.row(j.id), b.row(j.id)
		switch {
		case (x == nil) != (y == nil):
			w.violate("rest", j, "is at one node only: %v, %v", x != nil, y != nil)
		case x == nil:
			if j.accepted && !w.retired(j) && (!j.excusable || j.known) {
				w.violate("kept", j, "was accepted, and is at neither node; on one disk only: %v", j.excusable)
			}
			continue
		case !x.Job.Equal(y.Job):
			w.violate("rest", j, "after rest\na %+v\nb %+v", x.Job, y.Job)
		}
		if a := jobs.Receive(x, *y, time.Time{}); a.Changed {
			w.violate("rest", j, "the briefs differ: %+v and %+v", x.Brief, y.Brief)
		}
		w.checkRuns(j, x.Brief, y.Brief)
		if w.retired(j) {
			continue
		}
		if x.Job.Missing && (j.told || !j.excusable) {
			w.violate("kept", j, "is missing its input; answered as both: %v", j.told)
		}
		if j.told && !reaches(&x.Job, &j.both) {
			w.violate("kept", j, "was %v on both, and is %v", j.both.Rank, x.Job.Rank)
		}
		if j.erased && !x.Job.Purged {
			w.violate("purge", j, "was purged on both, and is back")
		}
	}
}

// checkFiles holds that a node at rest has what its rows name, and no more.
func (w *kinds) checkFiles() {
	for _, n := range w.nodes {
		named := map[jobs.Value]int64{}
		n.dump(func(r *jobs.Row) {
			if at := n.row(r.Job.ID); at == nil || at.LSeq != r.LSeq {
				w.violate("rest", w.job(r.Job.ID), "%v has it at %d, its commits told another", n, r.LSeq)
			}
			if r.Job.Purged || r.Job.Expired {
				return
			}
			if r.Job.Rank == jobs.Failed && n.rows.spares() {
				for _, p := range w.job(r.Job.ID).parts {
					named[contentOf(p).Sum] = int64(len(p))
				}
			}
			for _, c := range r.Contents() {
				named[c.Sum] = c.Size
				if !n.rows.has(c) {
					w.violate("content", w.job(r.Job.ID), "%v has it %v, and not its content", n, r.Job.Rank)
				}
			}
		})
		if left := n.rows.left(named); left != 0 {
			w.violate("left", nil, "%v keeps %d contents that no job names", n, left)
		}
		if n.rows.Parking().Any() {
			w.violate("rest", nil, "%v has versions parked for ever", n)
		}
	}
}

// reaches reports whether a job has come as far as it once was, or further.
func reaches(now, was *jobs.Job) bool {
	switch {
	case now.Purged || was.Purged || now.Missing:
		return now.Purged
	case max(now.Rank, was.Rank) <= jobs.Failed && now.Retries != was.Retries:
		return now.Retries > was.Retries
	}
	return now.Rank >= was.Rank
}

// checkAt holds that a job is in effect at a node, in that state or a later one.
func (w *kinds) checkAt(n *keeper, invariant string, job *jobs.Job) {
	switch j, r := w.job(job.ID), n.row(job.ID); {
	case w.retired(j):
	case r == nil:
		w.violate(invariant, j, "is said to be %v on both, and is not in effect at %v", job.Rank, n)
	case !reaches(&r.Job, job):
		w.violate(invariant, j, "is said to be %v on both after %d retries, and at %v it is %v after %d, missing %v", job.Rank, job.Retries, n, r.Job.Rank, r.Job.Retries, r.Job.Missing)
	}
}

// checkWhole holds that a node which calls itself whole has all that was answered as both.
func (w *kinds) checkWhole(n *keeper) {
	w.tracef("%v is whole", n)
	for _, j := range w.jobs {
		if j.told {
			w.checkAt(n, "whole", &j.both)
		}
	}
}

// checkErased holds that nothing of a purged job is left at a node.
func (w *kinds) checkErased(n *keeper, j *kindJob) {
	if !n.up || w.uploading == j || w.retired(j) {
		return
	}
	if r := n.row(j.id); r == nil || !r.Job.Purged || n.rows.Parked(j.id) {
		w.violate("purge", j, "is not purged at %v, or still parked", n)
	}
	for _, b := range j.own {
		if n.rows.file(contentOf(b)) != nil {
			w.violate("purge", j, "is purged, and %v has its bytes", n)
		}
	}
}

// staysParked returns a check that stale news has not put another version of a job in the
// place of the parked one.
func (w *kinds) staysParked(n *keeper, id jobs.ID, news string) func() {
	was := n.rows.parked(id)
	return func() {
		if now := n.rows.parked(id); now != nil && (was == nil || was.LSeq != now.LSeq) {
			w.violate("parked", w.job(id), "%v parks %s", n, news)
		}
	}
}
