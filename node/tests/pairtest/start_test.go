package pairtest

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/mutant"
)

// This file tests jobs.Task.Started, by which a worker learns that an earlier attempt has started its job.

// awaitTicket leases the job of a key from submitCopy, once it is ready.
func (n *virtualNode) awaitTicket(key string, ttl time.Duration) (ticket string) {
	defer synctest.Wait()
	n.p.await(key+" is leased at "+n.String(), func() bool {
		if l, _ := n.tasks.Dispatcher.Lease(n.p.ctx, jobs.LeaseQuery{Kind: key, Worker: "w", TTL: ttl}); l != nil {
			ticket = l.Ticket
		}
		return ticket != ""
	})
	return ticket
}

// wantReport sends a report, and checks the code of its error. It returns as soon as the worker would have the response.
func (n *virtualNode) wantReport(r jobs.TaskReport, want jobs.Code) jobs.Outcome {
	out, err := single(n.tasks.Dispatcher.Report(n.p.ctx, []jobs.TaskReport{r}))
	n.p.require(jobs.CodeOf(err) == want, "report %+v at %s: %v, want the code %q", r, n, err, want)
	return out
}

func (n *virtualNode) wantStart(ticket string, want jobs.Code) jobs.Outcome {
	return n.wantReport(jobs.TaskReport{Ticket: ticket, Start: true}, want)
}

// Guarantee: lost-workers.
func TestPrograms_startOutlastsItsLeaseUnlessTakenBack(t *testing.T) {
	t.Parallel()
	// The steps of a case act on successive leases of one job.
	type step func(n *virtualNode, key, ticket string)
	start := func(n *virtualNode, _, ticket string) { n.wantStart(ticket, "") }
	refused := func(n *virtualNode, _, ticket string) { n.wantStart(ticket, jobs.CodeAlreadyStarted) }
	report := func(r jobs.TaskReport) step {
		return func(n *virtualNode, _, ticket string) {
			r.Ticket = ticket
			n.wantReport(r, "")
		}
	}
	release := report(jobs.TaskReport{Back: true})
	snooze := report(jobs.TaskReport{Back: true, RetryAfter: time.Second})
	fail := report(jobs.TaskReport{Error: "lost"})
	failForGood := report(jobs.TaskReport{Error: "lost", Final: true})
	retry := func(n *virtualNode, key, _ string) {
		_, err := single(n.queue.Retry(n.p.ctx, []jobs.ID{jobs.KeyID("", "", key)}, jobs.AckDefault))
		n.p.must(err)
	}
	expire := func(n *virtualNode, _, ticket string) {
		n.p.sleep(3 * leaseTTL)
		n.wantStart(ticket, jobs.CodeLeaseEnded)
	}
	cases := []struct {
		name   string
		leases [][]step
	}{
		{"lost-unstarted", [][]step{{expire}, {start, start}}},
		{"lost", [][]step{{start, expire}, {refused, refused}}},
		{"released", [][]step{{start, release}, {start}}},
		{"snoozed", [][]step{{start, snooze}, {start}}},
		{"failed", [][]step{{start, fail}, {refused}}},
		{"released-by-others", [][]step{{start, expire}, {release}, {refused, snooze}, {refused}}},
		{"retried", [][]step{{start, expire}, {refused, failForGood, retry}, {start}}},
	}
	var scenarios []scenario
	for _, c := range cases {
		scenarios = append(scenarios, scenario{name: c.name, run: func(p *virtualPair) {
			p.must(p.x.submitCopy(c.name, p.newBlob(4)))
			calls := 0
			for _, steps := range c.leases {
				ticket := p.x.awaitTicket(c.name, leaseTTL)
				for _, do := range steps {
					calls++
					do(p.nodes()[calls%2], c.name, ticket)
					p.sleep(100 * time.Millisecond)
				}
			}
			p.finishCopy(c.name)
		}})
	}
	runScenarios(t, scenarios)
}

// Guarantee: kills, lost-workers.
func TestPrograms_startDuringFaults(t *testing.T) {
	t.Parallel()
	runScenarios(t, startScenarios)
}

func TestPrograms_requestWithAStartAppliesNoLineAtANodeThatIsBehind(t *testing.T) {
	t.Parallel()
	err := runVirtualPair(t, 1, func(p *virtualPair) {
		finished, starting := p.x.leaseNew(), p.x.leaseNew()
		body := fmt.Sprintf("{\"lease\":%q,\"output\":\"aGk=\"}\n{\"lease\":%q,\"start\":true}\n", finished.Ticket, starting.Ticket)
		requireApplied := func(want bool) {
			isCompleted := p.y.rowOf(finished.Job.ID).Rank == jobs.Completed
			isStarted := p.y.task(starting.Job.ID).Started != jobs.Start{}
			p.require(isCompleted == want && isStarted == want, "completed: %v, started: %v, want %v", isCompleted, isStarted, want)
		}
		p.restartBehind(func() {})
		resp, text := p.y.request(http.MethodPost, "/v1/leases", body)
		p.require(resp.StatusCode == http.StatusServiceUnavailable && resp.Close, "%s, closed: %v, %s", resp.Status, resp.Close, text)
		requireApplied(false)
		p.endCatchUp()
		p.y.request(http.MethodPost, "/v1/leases", body)
		requireApplied(true)
	})
	if err != nil {
		t.Error(err)
	}
}

var startScenarios = []scenario{
	{name: "the peer has a start when the worker gets the response", run: func(p *virtualPair) {
		p.must(p.x.submitCopy("killed", p.newBlob(4)))
		ticket := p.x.awaitTicket("killed", leaseTTL)
		p.settle()
		p.setLink(10_000, 0)
		out := p.x.wantStart(ticket, "")
		p.x.crash()
		p.setLink(0, 0)
		p.require(out.Durability.Both, "the start is %v", out.Durability)
		p.y.wantStart(p.y.awaitTicket("killed", leaseTTL), jobs.CodeAlreadyStarted)
		p.x.start()
		p.settle()
		p.finishCopy("killed")
	}},
	{name: "a start survives a restart of both nodes", run: func(p *virtualPair) {
		p.must(p.x.submitCopy("restarted", p.newBlob(4)))
		p.x.wantStart(p.x.awaitTicket("restarted", leaseTTL), "")
		p.x.restart()
		p.y.restart()
		p.settle()
		p.x.wantStart(p.x.awaitTicket("restarted", leaseTTL), jobs.CodeAlreadyStarted)
		p.finishCopy("restarted")
	}},
	{name: "a start outlasts its lease's row, which arrives later", run: func(p *virtualPair) {
		for i, granter := range p.nodes() {
			key, other := "early-"+granter.String(), p.nodes()[1-i]
			p.must(p.x.submitCopy(key, p.newBlob(4)))
			p.settle()
			p.partition()
			ticket := granter.awaitTicket(key, time.Minute)
			other.wantStart(ticket, "")
			p.settle()
			granter.wantReport(jobs.TaskReport{Ticket: ticket, Error: "lost"}, "")
			p.settle()
			other.wantStart(other.awaitTicket(key, leaseTTL), jobs.CodeAlreadyStarted)
			p.finishCopy(key)
		}
	}},
	{name: "of two leases of one attempt, the first to start keeps the job", run: func(p *virtualPair) {
		p.must(p.x.submitCopy("twice", p.newBlob(4)))
		p.settle()
		p.partition()
		first, second := p.x.awaitTicket("twice", time.Minute), p.y.awaitTicket("twice", time.Minute)
		p.settle()
		p.x.wantStart(first, "")
		for _, n := range p.nodes() {
			n.wantStart(second, jobs.CodeLeaseEnded)
			n.wantStart(first, "")
		}
		p.x.wantReport(jobs.TaskReport{Ticket: first, Back: true}, "")
		p.finishCopy("twice")
	}},
	{name: "a start outlasts the renewals that its node had not read", mutants: []string{mutant.RuleStartIsMerged}, run: func(p *virtualPair) {
		for _, readsFirst := range p.nodes() {
			key := "renewed-" + readsFirst.String()
			p.must(p.x.submitCopy(key, p.newBlob(4)))
			ticket := p.x.awaitTicket(key, leaseTTL)
			p.settle()
			p.x.blockResponses(feedRoute)
			p.y.blockResponses(feedRoute)
			for range 5 {
				_, err := p.x.tasks.Dispatcher.Renew(p.ctx, ticket, leaseTTL, -1)
				p.must(err)
			}
			answer := make(chan jobs.Outcome, 1)
			p.pending.Go(func() {
				out, _ := single(p.y.tasks.Dispatcher.Report(p.ctx, []jobs.TaskReport{{Ticket: ticket, Start: true}})) // an error is not "both"
				answer <- out
			})
			p.sleep(10 * time.Millisecond)
			readsFirst.peer.unblock()
			p.sleep(50 * time.Millisecond)
			readsFirst.unblock()
			out := <-answer
			p.require(out.Durability.Both, "the start is %v: %v", out.Durability, out.Err)
			p.require(p.x.task(out.Job.ID).Started.Attempt == 1, "%s lacks a start that was answered both", p.x)
			p.settle()
			second := p.x.awaitTicket(key, leaseTTL)
			for _, n := range p.nodes() {
				n.wantStart(second, jobs.CodeAlreadyStarted)
			}
			p.finishCopy(key)
		}
	}},
	{name: "a node that is behind refuses a start, and keeps the one it had not read", mutants: []string{mutant.RuleStartNeedsCurrentRow}, run: func(p *virtualPair) {
		p.must(p.x.submitCopy("behind", p.newBlob(4)))
		var second string
		p.restartBehind(func() {
			first := p.x.awaitTicket("behind", leaseTTL)
			p.x.wantStart(first, "")
			p.x.wantReport(jobs.TaskReport{Ticket: first, Error: "lost"}, "")
			second = p.x.awaitTicket("behind", time.Minute)
		})
		p.y.wantStart(second, jobs.CodeUnavailable)
		p.x.wantStart(second, jobs.CodeAlreadyStarted)
		p.y.wantReport(jobs.TaskReport{Ticket: second, Back: true}, "")
		p.endCatchUp()
		p.y.wantStart(p.y.awaitTicket("behind", leaseTTL), jobs.CodeAlreadyStarted)
		p.finishCopy("behind")
	}},
	{name: "a release clears a start that its node had not read", run: func(p *virtualPair) {
		p.must(p.x.submitCopy("overtaken", p.newBlob(4)))
		p.x.wantReport(jobs.TaskReport{Ticket: p.x.awaitTicket("overtaken", leaseTTL), Error: "lost"}, "")
		second := p.x.awaitTicket("overtaken", time.Minute)
		p.settle()
		p.partition()
		p.x.wantStart(second, "")
		p.y.wantReport(jobs.TaskReport{Ticket: second, Back: true}, "")
		p.settle()
		p.x.wantStart(p.x.awaitTicket("overtaken", leaseTTL), "")
		p.finishCopy("overtaken")
	}},
}
