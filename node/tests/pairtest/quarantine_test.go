package pairtest

import (
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

// computeWrongly has the worker "liar" complete new hash jobs at n, without audits.
func (n *virtualNode) computeWrongly(count int) (ids []jobs.ID) {
	n.cfg.AuditRate = 0
	n.restart()
	n.p.settle()

	ids = n.submitHashJobs(count, 1000)
	liar := jobstest.Elsewhere("liar")
	var reports []jobs.Report
	for _, l := range n.leaseChains(liar, count) {
		wrong := jobs.Progress{Done: l.Iterations, Value: jobstest.ValueAt(l.V1, l.Iterations, false)}
		reports = append(reports, jobs.Report{LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: jobs.ReportValue, Progress: wrong})
	}
	n.p.require(len(reports) == count, "%s leased %d of %d jobs", n, len(reports), count)
	_, err := n.queue.Report(n.p.ctx, liar, reports)
	n.p.must(err)
	n.p.sleep(time.Second)
	return ids
}

// requireConsumed requires that a consuming pull at n returns exactly these results, in any order.
func (n *virtualNode) requireConsumed(want ...jobs.ID) {
	got := n.consume(1000, "")
	isMissing := func(id jobs.ID) bool { return !slices.Contains(got, id) }
	n.p.require(len(got) == len(want) && !slices.ContainsFunc(want, isMissing), "%s delivered %v, want %v", n, got, want)
}

// Guarantee: wrong-values.
func TestQuarantine_holdsBackTheResultsOfAnAbsentPeer(t *testing.T) {
	t.Parallel()
	order := func(n *virtualNode, do string) { n.p.must(n.queue.OrderQuarantine(n.p.ctx, do, "liar", "", "")) }
	runOnNewPairs(t, []scenario{{name: "for an hour, also after a lift", run: func(p *virtualPair) {
		wrong := p.x.computeWrongly(3)
		own := p.y.submitHashJobs(1, 1)
		p.x.leave()
		order(p.y, api.QuarantineAdd)
		p.y.requireConsumed(own...)

		order(p.y, api.QuarantineLift)
		p.y.setClock(59 * time.Minute)
		p.y.requireConsumed()
		p.y.setClock(time.Hour)
		p.y.requireConsumed(wrong...)
		p.y.setClock(0)
		p.x.start()
	}}, {name: "until the peer has recomputed them", run: func(p *virtualPair) {
		wrong := p.x.computeWrongly(3)
		order(p.x, api.QuarantineAdd)
		p.x.leave()
		p.y.requireConsumed(slices.DeleteFunc(slices.Clone(wrong), func(id jobs.ID) bool { return !p.y.chain(id).Verified })...)

		p.x.start()
		p.settle()
		p.await("all values are right", func() bool {
			return !slices.ContainsFunc(wrong, func(id jobs.ID) bool {
				j := p.y.chain(id)
				return j.Result != jobstest.ValueAt(j.V1, j.Iterations, true)
			})
		})
	}}, {name: "but not verified or later ones", run: func(p *virtualPair) {
		corrected := p.x.computeWrongly(3)
		order(p.x, api.QuarantineAdd)
		p.await("y has the corrected values", func() bool {
			return !slices.ContainsFunc(corrected, func(id jobs.ID) bool { return !p.y.chain(id).Verified })
		})
		p.sleep(time.Second)
		later := p.x.submitHashJobs(1, 1)
		p.x.leave()
		p.y.requireConsumed(append(corrected, later...)...)
		p.x.start()
	}}, {name: "and none without a quarantine", run: func(p *virtualPair) {
		unchecked := p.x.computeWrongly(3)
		p.x.leave()
		p.y.requireConsumed(unchecked...)
		p.x.start()
	}}})
}
