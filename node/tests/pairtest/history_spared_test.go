package pairtest

import (
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

const sparedMinimum = 2 * time.Second

// newFailedJob returns a failed job with an input.
func (n *virtualNode) newFailedJob() *programJob {
	j := n.submitNew()
	n.p.must(n.fail(j, n.awaitLease(j)))
	return j
}

// addConsumed adds results that a consumer has pulled.
func (n *virtualNode) addConsumed(count int) []jobs.ID {
	ids := n.addResults(count)
	_, err := n.store.ResultQueue.MarkPulled(n.p.ctx, ids)
	n.p.must(err)
	return ids
}

// awaitDeleted waits until neither node has any of the jobs.
func (p *virtualPair) awaitDeleted(what string, ids []jobs.ID) {
	p.await(what+" are deleted", func() bool {
		return !slices.ContainsFunc(ids, p.x.hasJob) && !slices.ContainsFunc(ids, p.y.hasJob)
	})
}

// flood makes the disk of n too small, and submits consumed results for a multiple of the minimum retention.
func (n *virtualNode) flood() (stop func()) {
	old := n.addConsumed(100)
	// A batch is unconsumed for a moment, so it must stay well below a tenth of all jobs.
	stop = n.p.repeat(sparedMinimum/40, func() { n.addConsumed(2) })
	n.diskBytes.Store(64 << 10) // even an empty database is over budget
	n.p.awaitDeleted("the consumed results", old)
	n.p.sleep(3 * sparedMinimum)
	return stop
}

// Guarantee: full-disks.
func TestHistory_earlyDeletionSparesWhatNobodyHasRead(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	withMinimum := func(name string, run func(*virtualPair)) scenario {
		return scenario{name: name, run: func(p *virtualPair) {
			p.x.restartWithMinimum(sparedMinimum)
			p.y.restartWithMinimum(sparedMinimum)
			run(p)

			for _, n := range p.nodes() {
				n.diskBytes.Store(0)
			}
			p.sleep(3 * sparedMinimum) // finish expects no deletion
		}}
	}
	spares := func(short func(*virtualPair) *virtualNode) func(*virtualPair) {
		return func(p *virtualPair) {
			failed, result := p.x.newFailedJob(), p.x.addResults(1)[0]
			p.settle()
			stop := short(p).flood()
			defer stop()

			for _, n := range p.nodes() {
				p.require(n.hasJob(failed.id) && n.hasJob(result), "%s has deleted the failed job or the unconsumed result", n)
			}
			p.must(p.y.retry(failed))
			p.require(slices.Contains(p.y.consume(1000, ""), result), "the result is not delivered")
		}
	}

	runOnNewPairs(t, []scenario{
		withMinimum("at the node that has ended them", spares(func(p *virtualPair) *virtualNode { return p.x })),
		withMinimum("at its peer", spares(func(p *virtualPair) *virtualNode { return p.y })),
		withMinimum("but not results that nobody consumes", func(p *virtualPair) {
			failed, results := p.x.newFailedJob(), p.x.addResults(100)
			stop := p.repeat(sparedMinimum/4, func() { p.x.addResults(20) })
			defer stop()
			p.x.diskBytes.Store(64 << 10)
			p.awaitDeleted("the results", results)

			p.must(p.x.retry(failed))
		}),
		withMinimum("nor a flood of failures", func(p *virtualPair) {
			failed := []jobs.ID{p.x.newFailedJob().id, p.x.newFailedJob().id}
			p.jobs = nil
			p.x.addConsumed(10)
			p.x.diskBytes.Store(64 << 10)
			p.awaitDeleted("the failed jobs", failed)
		}),
		withMinimum("nor beyond the retention", func(p *virtualPair) {
			for _, n := range p.nodes() {
				n.restartWith(10 * sparedMinimum)
			}
			p.settle()
			unread := []jobs.ID{p.x.newFailedJob().id, p.x.addResults(1)[0]}
			p.jobs = nil
			stop := p.x.flood()
			p.awaitDeleted("the old jobs", unread)

			stop()
			p.awaitDeleted("all jobs", p.x.addConsumed(1))
		}),
	})
}
