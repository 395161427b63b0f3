package pairtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
)

func TestPrograms_labelsOfAFairKindTakeTurns(t *testing.T) { runScenarios(t, fairScenarios) }

// submitLabelled submits count jobs of each label, one label after the other.
func (n *virtualNode) submitLabelled(kind string, count int, labels ...string) {
	var batch []jobs.TaskSpec
	for _, label := range labels {
		for range count {
			n.p.blobs++
			id := jobs.KeyID("", kind, fmt.Sprint(n.p.blobs))
			batch = append(batch, jobs.TaskSpec{ID: id, Action: jobs.Action{Kind: kind}, Tags: jobs.Tags{Label: label}})
		}
	}
	_, err := n.tasks.Dispatcher.Submit(n.p.ctx, batch, jobs.AckDefault)
	n.p.must(err)
	n.p.settle()
}

// awaitFair waits until both nodes have applied a kind's setting.
func (p *virtualPair) awaitFair(kind string, want bool) {
	p.await("both nodes apply the setting of "+kind, func() bool {
		return p.x.store.TaskTable.IsFair(kind) == want && p.y.store.TaskTable.IsFair(kind) == want
	})
}

// runLabels runs count jobs, asking for up to perRequest at a time, and returns their labels.
func (n *virtualNode) runLabels(kind string, count, perRequest int) (labels []string) {
	for len(labels) < count {
		q := jobs.LeaseQuery{Kind: kind, TTL: time.Hour, Wait: 10 * time.Second, Max: perRequest}
		leases, err := n.tasks.Dispatcher.LeaseMany(n.p.ctx, q)
		n.p.must(err)
		n.p.require(len(leases) > 0, "%s leased no job after %q", n, labels)
		for _, l := range leases {
			labels = append(labels, l.Task.Tags.Label)
			n.p.must(n.endLease(l))
		}
	}
	return labels
}

// requireTurns requires that each of numLabels labels starts once in any numLabels consecutive starts.
func (n *virtualNode) requireTurns(started []string, numLabels int) {
	for i := range len(started) - numLabels + 1 {
		distinct := slices.Compact(slices.Sorted(slices.Values(started[i : i+numLabels])))
		n.p.require(len(distinct) == numLabels, "%s started %q, want turns of %d labels", n, started, numLabels)
	}
}

var fairScenarios = []scenario{
	{"both nodes take turns over a backlog, also after a restart, until the setting is cleared", func(p *virtualPair) {
		const kind = "export"
		p.x.submitLabelled(kind, 40, "flood")
		p.y.submitLabelled(kind, 15, "small", "")
		p.y.setLimit(jobs.KindLimit{Kind: kind, Fair: true})
		p.awaitFair(kind, true)
		for _, n := range p.nodes() {
			n.requireTurns(slices.Concat(n.runLabels(kind, 2, 1), n.runLabels(kind, 4, 4)), 3)
			n.restart()
			p.settle()
			n.requireTurns(n.runLabels(kind, 3, 1), 3)
			p.settle()
		}
		p.x.setLimit(jobs.KindLimit{Kind: kind})
		p.awaitFair(kind, false)
		started := p.x.runLabels(kind, 3, 1)
		p.require(slices.Equal(started, []string{"flood", "flood", "flood"}), "started %q, want the oldest jobs", started)
	}, nil},

	{"with a concurrency of 1 no label starves", func(p *virtualPair) {
		const kind = "invoice"
		p.x.setLimit(jobs.KindLimit{Kind: kind, Concurrency: 1, Fair: true})
		p.awaitFair(kind, true)
		p.x.submitLabelled(kind, 6, "a", "b", "c", "d")
		for _, n := range p.nodes() {
			n.requireTurns(n.runLabels(kind, 8, 2), 4)
			p.settle()
		}
	}, nil},

	{"a kind that is only fair needs no permit", func(p *virtualPair) {
		const kind = "report"
		p.x.setLimit(jobs.KindLimit{Kind: kind, Fair: true})
		p.awaitFair(kind, true)
		p.x.submitLabelled(kind, 2, "a", "b")
		for _, n := range p.nodes() {
			n.peer.blockRequests(admitRoute)
			began := time.Now()
			n.requireTurns(n.runLabels(kind, 2, 2), 2)
			p.require(time.Since(began) < 100*time.Millisecond, "%s took %v", n, time.Since(began))
			p.settle()
		}
	}, nil},
}
