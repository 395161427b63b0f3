package pairtest

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
)

func TestPrograms_afterAFailoverLastRetryWaitsForABusyWorker(t *testing.T) {
	t.Parallel()
	for seed, heldOwner := range []string{"ann", "bob"} {
		err := runVirtualPair(t, seed, func(p *virtualPair) {
			submit := func(id byte, owner string) {
				_, err := single(p.x.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{{ID: jobs.ID{id}, Owner: owner, Retries: 1, Action: jobs.Action{Kind: "k"}}}, jobs.AckDefault))
				p.must(err)
			}
			ask := func(n *virtualNode, worker string) *jobs.TaskLease {
				l, err := n.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: "k", Worker: worker, TTL: time.Hour})
				p.must(err)
				return l
			}
			submit(1, heldOwner)
			p.require(ask(p.x, "good") != nil, "the healthy worker got no job")
			submit(2, "ann")
			_, err := single(p.x.tasks.Dispatcher.Report(p.ctx, []jobs.TaskReport{{Ticket: ask(p.x, "bad").Ticket, Error: "no module"}}))
			p.must(err)
			p.sleep(2 * time.Second)
			p.x.crash()
			for range 30 {
				p.sleep(time.Second)
				p.require(ask(p.y, "bad") == nil, "the retry went to the worker that has just failed")
			}
			p.require(ask(p.y, "good") != nil, "the healthy worker did not get the retry")
			p.x.start()
		})
		if err != nil {
			t.Error(err)
		}
	}
}

// Guarantee: failing-jobs.
func TestPrograms_bothNodesReserveAndExplainALastRetry(t *testing.T) {
	t.Parallel()
	if err := runVirtualPair(t, 1, func(p *virtualPair) {
		ask := func(n *virtualNode, worker string) *jobs.TaskLease {
			l, err := n.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: "k", Worker: worker, TTL: time.Hour})
			p.must(err)
			return l
		}
		for _, id := range []jobs.ID{{1}, {2}} {
			_, err := single(p.x.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{{ID: id, Action: jobs.Action{Kind: "k"}, Retries: 1}}, jobs.AckDefault))
			p.must(err)
		}
		ask(p.x, "busy")
		failed := ask(p.x, "idle")
		_, err := single(p.x.tasks.Dispatcher.Report(p.ctx, []jobs.TaskReport{{Ticket: failed.Ticket, Error: "no module", RetryAfter: time.Minute}}))
		p.must(err)
		p.sleep(2 * time.Minute)

		for _, n := range p.nodes() {
			p.require(ask(n, "idle") == nil, "%s gave the last retry to the worker that failed", n)
			e, err := n.client.Explain(p.ctx, failed.Job.ID)
			p.must(err)
			text := e.Text + " " + strings.Join(e.Reasons, " ")
			for _, want := range []string{"attempt 2 of 2 is reserved", "Worker idle is idle", "in 9 min"} {
				p.require(strings.Contains(text, want), "%s explains %q, want %q", n, text, want)
			}
		}
	}); err != nil {
		t.Error(err)
	}
}
