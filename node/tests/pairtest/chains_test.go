package pairtest

import (
	"fmt"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// enqueueChains enqueues hash jobs in one batch.
func (n *virtualNode) enqueueChains(count int, iterations uint64, ack jobs.Ack) (ids []jobs.ID) {
	n.p.logf("enqueue %d jobs of %d iterations at %s", count, iterations, n)
	batch := make([]jobs.Job, count)
	for i := range batch {
		batch[i] = jobstest.Fresh(n.p.t, iterations, 0)
		ids = append(ids, batch[i].ID)
	}

	_, err := n.queue.Enqueue(n.p.ctx, batch, ack)
	n.p.must(err)
	return ids
}

// viewOf returns a job as n shows it to a client, or the zero View if the job is not found.
func (n *virtualNode) viewOf(id jobs.ID) jobs.View {
	v, err := n.queue.Job(n.p.ctx, id, 0)
	n.p.require(err == nil || jobs.CodeOf(err) == jobs.CodeNotFound, "job %s at %s: %v", id, n, err)
	return v
}

// hasRow reports whether the store of n has the job, with that rank.
func (n *virtualNode) hasRow(id jobs.ID, rank jobs.Rank) bool {
	row, found, err := n.store.Job(n.p.ctx, id)
	n.p.must(err)
	return found && row.Rank == rank
}

// awaitCompleted waits until both nodes have stored the results of the jobs.
func (p *virtualPair) awaitCompleted(ids []jobs.ID) {
	for _, id := range ids {
		p.await(fmt.Sprint("the result of ", id, " at both nodes"), func() bool {
			return p.x.hasRow(id, jobs.Completed) && p.y.hasRow(id, jobs.Completed)
		})
	}
}

// mustLeaseChains is like leaseChains, but the node must not refuse.
func (n *virtualNode) mustLeaseChains(worker string, most int) []jobs.Lease {
	leases, err := n.queue.Lease(n.p.ctx, jobs.Worker{Name: worker, Cores: 1}, jobs.Capacity{Jobs: most, Iterations: 1 << 60})
	n.p.must(err)
	return leases
}

// awaitChain waits until it can lease a hash job.
func (n *virtualNode) awaitChain(worker string) jobs.Lease {
	var leases []jobs.Lease
	n.p.await(fmt.Sprintf("%s leases a job to %s", n, worker), func() bool {
		leases = n.mustLeaseChains(worker, 1)
		return len(leases) == 1
	})
	return leases[0]
}

// reportChain sends r as a report on a lease.
func (n *virtualNode) reportChain(worker string, l jobs.Lease, r jobs.Report) jobs.Verdict {
	r.LeaseRef, r.V1, r.Iterations = l.LeaseRef, l.V1, l.Iterations
	verdicts, err := n.queue.Report(n.p.ctx, jobs.Worker{Name: worker, Cores: 1}, []jobs.Report{r})
	n.p.must(err)
	return verdicts[0]
}

// completeChains leases and computes jobs of enqueueChains, as a worker does.
func (n *virtualNode) completeChains(count int) (ids []jobs.ID) {
	n.p.await(fmt.Sprintf("%s has leased and completed %d jobs", n, count), func() bool {
		for _, l := range n.mustLeaseChains("w", count-len(ids)) {
			result := jobs.Progress{Done: l.Iterations, Value: jobstest.Value(l.ID, l.Iterations)}
			verdict := n.reportChain("w", l, jobs.Report{Kind: jobs.ReportValue, Progress: result})
			n.p.require(verdict == jobs.Kept, "the value of %s has the verdict %v", l.ID, verdict)
			ids = append(ids, l.ID)
		}
		return len(ids) >= count
	})
	return ids
}
