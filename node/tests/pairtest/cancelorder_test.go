package pairtest

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
)

// Guarantee: groups.
func TestPrograms_cancelReleasesNoTargetAtEitherNode(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runScenarios(t, []scenario{{name: "workers wait at both nodes", run: func(p *virtualPair) {
		group, ids := p.x.submitHeld(510) // more than a commit of an action
		atX, atY := p.x.startWaitingWorker(group), p.y.startWaitingWorker(group)
		a, err := p.y.client.Act(p.ctx, api.ActionRequest{Do: api.DoCancel, Filter: &api.JobFilter{Group: group}}, nil)
		p.must(err)
		p.require(a.Changed == int64(len(ids)), "cancelled %d of %d jobs", a.Changed, len(ids))
		started := <-atX + <-atY
		p.require(started == 0, "%d held jobs started", started)
	}}})
}

// The peer has only a part of one commit, and can no longer ask the other node whether a job may start.
//
// Guarantee: groups.
func TestPrograms_partlyReplicatedPurgeReleasesNoTarget(t *testing.T) {
	runScenarios(t, []scenario{{name: "a crash while the peer reads the feed", run: func(p *virtualPair) {
		p.setLink(0, 1) // before the request for the feed that gets the purge
		group, ids := p.x.submitHeld(40)
		open := func() int {
			totals, err := p.y.store.Browser.Totals(p.ctx, jobs.Filter{Group: group})
			p.must(err)
			return int(totals.Of(jobs.StateOpen))
		}
		p.setLink(10_000, 1)
		p.pending.Go(func() {
			_, _ = p.x.client.Act(p.ctx, api.ActionRequest{Do: api.DoPurge, IDs: ids}, nil) // the crash may end the request
		})
		p.await("the first row arrives", func() bool { return open() < len(ids) })
		p.x.crash()
		p.setLink(0, 0)
		p.sleep(10 * time.Second)
		p.require(open() > 1, "only %d jobs were left at the crash", open())
		p.y.leaseAll(group, time.Hour, 0)
		p.x.start()
		p.settle()
		p.require(open() == 0, "%d jobs are open after the restart", open())
	}}})
}

// submitHeld submits a group with one leased job and count held jobs, and returns their IDs, the oldest first.
func (n *virtualNode) submitHeld(count int) (group string, ids []string) {
	group = n.p.newGroup()
	batch := make([]jobs.TaskSpec, 1+count)
	for i := range batch {
		batch[i] = n.p.member(group, jobs.Ordered)
		ids = append(ids, batch[i].ID.String())
	}
	n.submitMembers(smallBlob, batch...)
	n.leaseNext(batch[0], time.Second)
	n.p.sleep(2 * time.Second) // until the peer has the lease
	n.p.settle()
	return group, ids
}

// startWaitingWorker waits for a job of a kind for 10 s, and then sends the number of its leases.
func (n *virtualNode) startWaitingWorker(kind string) <-chan int {
	count := make(chan int, 1)
	n.p.pending.Go(func() {
		leases, _ := n.tasks.Dispatcher.LeaseMany(n.p.ctx, jobs.LeaseQuery{Kind: kind, TTL: time.Hour, Wait: 10 * time.Second}) // an error leases nothing
		count <- len(leases)
	})
	n.p.sleep(time.Millisecond)
	return count
}
