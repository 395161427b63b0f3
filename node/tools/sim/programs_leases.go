package sim

import (
	"time"

	"workmanager/jobs"
)

// stepWorker performs a simulated worker's next action on an open program job, at node n.
func (w *programWorld) stepWorker(n *programNode) {
	r := w.pickIf(n, func(j *jobs.Job) bool { return !j.Ended() && (w.job(j.ID).ticket != "" || w.chance(0.3)) })
	if n.up && r != nil {
		n.rows.stepWorker(n, w.job(r.Job.ID))
	}
}

// stepWorker renews a lease. The in-memory store has no lease tokens, so only the state is replicated.
func (s *memStore) stepWorker(n *programNode, j *programJob) {
	n.check("lease", s.commit(func() {
		old := s.d.rows[j.id]
		b := *old.brief
		b.Run = jobs.RunState{Attempt: 1, Revision: b.Run.Revision + 1, By: s.name, Phase: jobs.Leased, Done: n.w.rng.Float64()}
		s.putRow(old, jobs.Row{Job: old.job, Brief: &b}, jobs.ID{}, false)
	}))
	n.w.stats.Renewed++
}

// stepWorker takes a lease, or renews, fails or releases a lease granted by either node.
func (s *fileProgramStore) stepWorker(n *programNode, j *programJob) {
	const ttl = 2 * time.Second
	w := n.w
	n.check("lease", s.TrustTicketKeys(ctx, n.peer().rows.(*fileProgramStore).TicketKeys()))
	n.check("lease", s.ExpireLeases(ctx, s.LeaseTime()))
	n.check("lease", s.ExpireBlobs(ctx, n.now()))

	t, _, err := s.Task(ctx, j.id)
	n.check("lease", err)
	if _, err := s.TicketJob(j.ticket); err != nil { // no ticket (lease token) yet, or the signing key was lost with a disk
		if j.ticket != "" && w.diskFaults() == 0 {
			w.violate("lease", j, "%v does not recognize the job's ticket: %v", n, err)
		}
		ticket, err := s.leaseJob(j.id, ttl)
		n.check("lease", err)
		j.ticket, j.attempt = ticket, t.Attempt+1
		return
	}

	if w.chance(0.7) {
		if _, err = s.RenewTask(ctx, j.ticket, ttl, w.rng.Float64()); err == nil {
			w.stats.Renewed++
			return
		}
	} else {
		report := jobs.TaskReport{Ticket: j.ticket, Back: w.chance(0.3), Stderr: []byte("why")}
		if !report.Back {
			report.Error = "no"
		}
		out, failed := s.Report(ctx, []jobs.TaskReport{report})
		n.check("lease", failed)
		err = out[0].Err
	}

	if err != nil && (jobs.CodeOf(err) == jobs.CodeInternal || t.Phase == jobs.Leased && t.Attempt == j.attempt) {
		w.violate("lease", j, "%v rejected the lease holder: %v", n, err)
	}
	j.ticket = ""
}

// checkAttempts checks that the converged nodes agree on a job's attempts. A jobs.Brief is the
// replicated description of a program job. Run.Revision counts changes of the lease state, and Run.By is the node
// that made the last change. A retired job ended before the floor.
func (w *programWorld) checkAttempts(j *programJob, a, b *jobs.Brief) {
	if a == nil || b == nil {
		return
	}
	x, y := &a.Run, &b.Run
	same := x.Attempt == y.Attempt && x.Revision == y.Revision && x.By == y.By
	if w.diskFaults() == 0 && !w.isRetired(j) { // after a disk fault or retention, a node may have reused a revision number
		same = same && len(x.Tries) == len(y.Tries)
	}
	if !same {
		w.violate("lease", j, "the attempts differ: %+v and %+v", *x, *y)
	}
}
