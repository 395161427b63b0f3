package sim

import (
	"time"

	"workmanager/jobs"
)

// work is a worker that turns to either node.
func (w *kinds) work(n *keeper) {
	r := w.pickIf(n, func(j *jobs.Job) bool { return !j.Ended() && (w.job(j.ID).ticket != "" || w.chance(0.3)) })
	if n.up && r != nil {
		n.rows.work(n, w.job(r.Job.ID))
	}
}

// work renews a lease. This store knows no tickets: it is the run that travels.
func (s *memStore) work(n *keeper, j *kindJob) {
	n.check("lease", s.commit(func() {
		old := s.d.rows[j.id]
		b := *old.brief
		b.Run = jobs.RunState{Attempt: 1, Revision: b.Run.Revision + 1, By: s.name, Phase: jobs.Leased, Done: n.w.rng.Float64()}
		s.putRow(old, jobs.Row{Job: old.job, Brief: &b}, jobs.ID{}, false)
	}))
	n.w.stats.Renewed++
}

// work takes a lease, or renews, fails or hands back the one that either node gave.
func (s *fileKindStore) work(n *keeper, j *kindJob) {
	const ttl = 2 * time.Second
	w := n.w
	n.check("lease", s.TrustTicketKeys(ctx, n.peer().rows.(*fileKindStore).TicketKeys()))
	n.check("lease", s.ExpireLeases(ctx, s.LeaseTime()))
	n.check("lease", s.ExpireBlobs(ctx, n.now()))
	t, _, err := s.Task(ctx, j.id)
	n.check("lease", err)
	if _, err := s.TicketJob(j.ticket); err != nil { // it has none, or the key is gone with a disk
		if j.ticket != "" && w.damages() == 0 {
			w.violate("lease", j, "%v does not know its ticket: %v", n, err)
		}
		l, err := s.LeaseJob(ctx, j.id, "w", ttl)
		n.check("lease", err)
		j.ticket, j.attempt = l.Ticket, t.Attempt+1
		return
	}
	if w.chance(0.7) {
		if _, err = s.RenewTask(ctx, j.ticket, ttl, w.rng.Float64()); err == nil {
			w.stats.Renewed++
			return
		}
	} else {
		out, failed := s.Report(ctx, []jobs.TaskReport{{Ticket: j.ticket, Back: w.chance(0.3), Error: "no", Stderr: []byte("why")}})
		n.check("lease", failed)
		err = out[0].Err
	}
	if err != nil && (jobs.CodeOf(err) == jobs.CodeInternal || t.Phase == jobs.Leased && t.Attempt == j.attempt) {
		w.violate("lease", j, "%v refuses the worker that has it: %v", n, err)
	}
	j.ticket = ""
}

// checkRuns holds that the nodes at rest know the same of a job's workers.
func (w *kinds) checkRuns(j *kindJob, a, b *jobs.Brief) {
	if a == nil || b == nil {
		return
	}
	x, y := &a.Run, &b.Run
	same := x.Attempt == y.Attempt && x.Revision == y.Revision && x.By == y.By
	if w.damages() == 0 && !w.retired(j) { // else a node may have given a revision twice
		same = same && len(x.Tries) == len(y.Tries)
	}
	if !same {
		w.violate("lease", j, "the runs differ: %+v and %+v", *x, *y)
	}
}
