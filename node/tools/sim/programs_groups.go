package sim

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"workmanager/jobs"
)

// This file checks how each store orders the jobs of a group, using only its own rows. It needs the real store, and draws from
// programWorld.groupRNG. Behavior that needs whole nodes, such as their agreement before a lease and the timing of cron slots,
// is checked by node/tests/pairtest/groups_seeded_test.go and node/tests/pairtest/cron_test.go.

// joinGroup puts some new jobs in a group. A unique job has a fixed Place, like the job of a cron slot, because it may be
// submitted again to either node.
func (w *programWorld) joinGroup(spec *jobs.TaskSpec) {
	if !w.cfg.SQLite || w.groupRNG.IntN(3) > 0 {
		return
	}
	w.stats.Grouped++
	switch w.groupRNG.IntN(8) {
	case 0, 1:
		spec.Group = jobs.Group{Key: "cron", Mode: jobs.Unique, Place: 1 + w.t}
	case 2:
		spec.Group = jobs.Group{Key: "fan-out", Mode: jobs.Parallel}
	case 3:
		spec.Group = jobs.Group{Key: "fan-out"}
	default:
		spec.Group = jobs.Group{Key: "ordered"}
	}
}

// leaseJob leases a job, and returns the ticket or "". A job of a group cannot be leased by its ID, so
// leaseJob requests any job of the kind and skips all others.
func (s *fileProgramStore) leaseJob(id jobs.ID, ttl time.Duration) (ticket string, _ error) {
	t, _, err := s.Task(ctx, id)
	if err != nil {
		return "", err
	}
	if t.Group.Key == "" {
		out, err := s.LeaseJob(ctx, id, "w", ttl)
		return out.Ticket, err
	}
	l, err := s.LeaseTask(ctx, jobs.LeaseQuery{Kind: "k", Worker: "w", TTL: ttl}, func(other jobs.ID, _ *jobs.Task) bool { return other != id })
	if l == nil {
		return "", err
	}
	return l.Ticket, nil
}

// member is an open job of a group at a node.
type member struct {
	job *programJob
	jobs.Task
}

// members returns a node's open jobs of all groups, sorted by Group.Place.
func (w *programWorld) members(n *programNode, s *fileProgramStore) (open []member) {
	for _, j := range w.jobs {
		if r := n.row(j.id); j.spec.Group.Key == "" || r == nil || r.Job.Ended() {
			continue
		}
		t, _, err := s.Task(ctx, j.id)
		n.check("group", err)
		open = append(open, member{j, t})
	}
	slices.SortFunc(open, func(a, b member) int {
		return cmp.Or(cmp.Compare(a.Group.Place, b.Group.Place), bytes.Compare(a.job.id[:], b.job.id[:]))
	})
	return open
}

// checkGroups checks that a job is ready if and only if no other job of its group blocks it, and that no two unique jobs are
// held before their first attempt.
func (w *programWorld) checkGroups(n *programNode, s *fileProgramStore) {
	open := w.members(n, s)
	heldUnique := 0
	for i, m := range open {
		blocker := blockerOf(open, i)
		if m.Phase == jobs.Ready && blocker != nil {
			w.violate("group", m.job, "ready at %v, but job %d of its group has phase %d", n, w.index(blocker.job.id), blocker.Phase)
		}
		if m.Phase == jobs.Held && blocker == nil {
			w.violate("group", m.job, "held at %v, but waits for nothing", n)
		}
		if m.Phase == jobs.Held && m.Group.Mode == jobs.Unique && m.Attempt == 0 {
			heldUnique++
		}
	}
	if heldUnique > 1 {
		w.violate("group", nil, "%d unique jobs wait at %v", heldUnique, n)
	}
}

// blockerOf returns a job for which open[i] must wait, or nil.
func blockerOf(open []member, i int) *member {
	if !open[i].Group.IsOrdered() {
		return nil
	}
	for k := range open {
		o := &open[k]
		if k == i || o.Group.Key != open[i].Group.Key {
			continue
		}
		isEarlier := k < i && o.Phase != jobs.Scheduled
		if isEarlier || o.Phase == jobs.Leased || o.Group.Mode == jobs.Parallel {
			return o
		}
	}
	return nil
}

// drainGroups completes each grouped job that is ready at both nodes. It returns a grouped job that was open at n, or nil.
func (w *programWorld) drainGroups(n *programNode) (open *programJob) {
	s, isReal := n.rows.(*fileProgramStore)
	if !isReal {
		return nil
	}
	n.check("group", s.ExpireLeases(ctx, s.LeaseTime()))
	w.checkGroups(n, s)
	for _, m := range w.members(n, s) {
		open = m.job
		theirs, _, err := n.peer().rows.(*fileProgramStore).Task(ctx, m.job.id)
		n.check("group", err)
		if m.Phase == jobs.Ready && n.peer().row(m.job.id) != nil && theirs.Phase == jobs.Ready {
			w.completeJob(n, m.job)
		}
	}
	return open
}
