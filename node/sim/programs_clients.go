package sim

import (
	"encoding/binary"
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// kindWait is a write whose client waits for its answer.
type kindWait struct {
	w     *peersync.Wait
	j     *kindJob
	job   jobs.Job
	purge bool
	hurt  int // damages to any disk when it began
	until int64
}

// submit is a client that sends a job, new or again.
func (w *kinds) submit(n *keeper) {
	if !n.up {
		return
	}
	var j *kindJob
	if len(w.jobs) > 0 && w.chance(0.25) {
		j = w.jobs[w.rng.IntN(len(w.jobs))]
	} else {
		j = &kindJob{id: jobs.ID{0: 1, 6: 0x80, 8: 0x80}}
		binary.BigEndian.PutUint32(j.id[12:], uint32(len(w.jobs)+1<<20))
		for i := range 3 {
			j.own = append(j.own, w.content(poolContents+3*len(w.jobs)+i))
		}
		for range w.rng.IntN(4) {
			part := j.own[2]
			if w.chance(0.7) {
				part = w.content(w.rng.IntN(poolContents))
			}
			j.parts = append(j.parts, part)
		}
		j.order = jobs.Order{ID: j.id, Action: jobs.Action{Kind: "k", Args: []jobs.Arg{jobs.Arg(fmt.Sprint(len(w.jobs)))}}}
		w.jobs = append(w.jobs, j)
	}
	o, starts := j.order, n.starts
	o.Files = nil
	var held []jobs.Upload
	w.uploading = j
	defer func() {
		w.uploading = nil
		for _, u := range held {
			u.Release()
		}
	}()
	for i, c := range j.parts {
		u, err := n.rows.keep(c)
		if err != nil {
			w.violate("submit", j, "%v: %v", n, err)
		}
		held = append(held, u)
		if i == 0 {
			o.Input = u
		} else {
			o.Files = append(o.Files, jobs.OrderFile{Path: fmt.Sprint("f", i), Upload: u})
		}
		if w.chance(0.1) { // it is slow: other things happen
			w.tick(stepMicros)
			if !n.up || n.starts != starts {
				return
			}
		}
	}
	w.stats.Enqueued++
	n.write(j, false, func() (jobs.Outcome, error) {
		out, err := n.rows.Submit(ctx, []jobs.Order{o})
		if err != nil {
			return jobs.Outcome{}, err
		}
		if out[0].Err == nil {
			j.accepted, j.excusable = true, false
		}
		return out[0], nil
	})
}

// write makes a client's write and enters its wait before the commit, as the node does.
func (n *keeper) write(j *kindJob, purge bool, commit func() (jobs.Outcome, error)) {
	w := n.w
	p := &kindWait{w: n.eng.Expect([]jobs.ID{j.id}), j: j, purge: purge, hurt: w.damages(), until: w.t + 2_000_000}
	out, err := commit()
	if err != nil {
		w.violate("write", j, "%v: %v", n, err)
	}
	switch {
	case out.Err != nil, out.Job.Missing: // which promises nothing
		n.eng.Drop(p.w, 0)
		return
	case out.Existed:
		n.eng.Stands(p.w, 0, out.LSeq)
	}
	p.job = out.Job
	n.waits = append(n.waits, p)
}

// answers tells the clients whose waits are decided.
func (n *keeper) answers() {
	w := n.w
	kept := n.waits[:0]
	for _, p := range n.waits {
		if _, decided := n.eng.Confirmed(p.w); !decided && w.t < p.until {
			kept = append(kept, p)
			continue
		}
		if said := n.eng.GiveUp(p.w, jobs.AckDefault); !said[0].Both {
			w.stats.Local++
			continue
		}
		w.stats.Both++
		w.confirmed(n, p)
	}
	clear(n.waits[len(kept):])
	n.waits = kept
}

// confirmed is told of an answer "both": the peer has the job, at that rank or above, and what
// it names.
func (w *kinds) confirmed(n *keeper, p *kindWait) {
	if p.hurt != w.damages() {
		return // what was confirmed may be lost since
	}
	w.tracef("%v: job %d is on both as %v", n, w.index(p.j.id), p.job.Rank)
	w.checkAt(n.peer(), "both", &p.job)
	if p.purge {
		p.j.erased = true
		w.checkErased(n.peer(), p.j)
	}
	if !p.j.told || reaches(&p.job, &p.j.both) {
		p.j.both, p.j.told = p.job, true
	}
}

func (w *kinds) damages() int { return w.nodes[0].hurt + w.nodes[1].hurt }

// pick returns a row that is in effect at a node, nil if chance finds none.
func (w *kinds) pick(n *keeper, open bool) *jobs.Row {
	return w.pickIf(n, func(j *jobs.Job) bool { return !open || !j.Ended() })
}

func (w *kinds) pickIf(n *keeper, fits func(*jobs.Job) bool) *jobs.Row {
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

// give is a worker with an output. There are two that are right.
func (w *kinds) give(n *keeper) {
	if !n.up {
		return
	}
	r := w.pick(n, true)
	if r == nil {
		return
	}
	j := w.job(r.Job.ID)
	u, err := n.rows.keep(j.own[w.rng.IntN(2)])
	if err != nil {
		w.violate("give", j, "%v: %v", n, err)
	}
	defer u.Release()
	w.stats.Ended++
	n.write(j, false, func() (jobs.Outcome, error) { return n.rows.give(j.id, u) })
}

// change is a client that cancels or erases a job, a worker that fails, or an output that expires.
func (w *kinds) change(n *keeper) {
	if !n.up {
		return
	}
	r, how := w.pick(n, w.chance(0.5)), w.rng.IntN(5)
	if w.few && w.chance(0.9) {
		how = 3
	}
	if how < 2 && w.chance(0.4) {
		if want, ok := w.want(n); ok && n.row(want.ID) == nil {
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
			w.violate("cancel", j, "%v does not cancel it", n)
		}
	case 1:
		j.purged = true
		w.stats.Purged++
		n.record(j, true, func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Purge(at()) })
		w.checkErased(n, j)
	case 2:
		n.record(j, false, func(j jobs.Job, _ store.Clock) (jobs.Job, bool) { return j.Expire() })
	default:
		n.record(j, false, func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Fail("no", at()) })
	}
}

// record writes a fact.
func (n *keeper) record(j *kindJob, purge bool, apply func(jobs.Job, store.Clock) (jobs.Job, bool)) {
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

// retry is a client that has a failed job tried again, with what is kept of its contents or
// with new copies.
func (w *kinds) retry(n *keeper) {
	r := w.pickIf(n, func(j *jobs.Job) bool { return j.Rank == jobs.Failed && !j.Missing && !j.Purged })
	if !n.up || r == nil {
		return
	}
	j := w.job(r.Job.ID)
	if w.chance(0.7) {
		var held []jobs.Upload
		for _, b := range j.parts {
			u, err := n.rows.keep(b)
			n.check("retry", err)
			defer u.Release()
			held = append(held, u)
		}
		n.check("retry", n.rows.KeepInputs(ctx, j.id, held))
	}
	n.record(j, false, func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Retry(at()) })
	if n.row(j.id).Job.Retries > r.Job.Retries {
		w.stats.Retried++
	}
}

// read is a client that follows the results with one cursor, at either node. At the end of
// them it has seen all that are there.
func (w *kinds) read(n *keeper) {
	if !n.up {
		return
	}
	got, err := n.rows.Results(ctx, jobs.ResultsQuery{Kind: "k", After: w.cursor, Limit: 1 + w.rng.IntN(100)})
	n.check("results", err)
	w.cursor = got.Cursor
	w.stats.Results += len(got.Results)
	w.tracef("%v hands out %d results", n, len(got.Results))
	for i := range got.Results {
		w.job(got.Results[i].ID).seen = true
	}
	for _, j := range w.jobs {
		if got.More || j.seen || j.purged {
			continue
		}
		if r := n.row(j.id); r != nil && r.Job.Rank == jobs.Completed && !w.retired(j) {
			w.violate("results", j, "the cursor has passed its result at %v", n)
		}
	}
}

// look is a client that lists jobs: what is shown as on both disks is.
func (w *kinds) look(n *keeper) {
	if !n.up || n.heard != w.damages() { // it cannot know of that yet
		return
	}
	for range 8 {
		if r := w.pick(n, false); r != nil && len(r.Contents()) > 0 && n.eng.InEffect(r.LSeq).Both {
			w.stats.Looks++
			w.checkAt(n.peer(), "shown", &r.Job)
		}
	}
}
