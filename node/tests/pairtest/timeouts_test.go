package pairtest

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
)

func TestPrograms_defaultTimeouts(t *testing.T) {
	t.Parallel()
	runScenarios(t, timeoutScenarios)
}

// setDefaultTimeout sets the default timeout of a kind at n, and settles.
func (n *virtualNode) setDefaultTimeout(kind string, timeout time.Duration) {
	n.setLimit(jobs.KindLimit{ID: jobs.KeyID("", kind, timeout.String()), Kind: kind, Defaults: jobs.KindDefaults{Timeout: timeout}})
	n.p.settle()
}

// submitWithTimeout submits the only job of a kind, and settles. A timeout of 0 is omitted.
func (n *virtualNode) submitWithTimeout(kind string, timeout time.Duration) {
	spec := jobs.TaskSpec{ID: jobs.KeyID("", "", kind), Action: jobs.Action{Kind: kind}, Needs: jobs.Needs{Timeout: timeout}, OmitsTimeout: timeout == 0}
	_, err := single(n.tasks.Dispatcher.Submit(n.p.ctx, []jobs.TaskSpec{spec}, jobs.AckDefault))
	n.p.must(err)
	n.p.settle()
}

// leaseWithTimeout leases the job of a kind, requires its timeout to be want, and returns the ticket.
func (n *virtualNode) leaseWithTimeout(kind string, want time.Duration) string {
	defer synctest.Wait()
	l, err := n.tasks.Dispatcher.Lease(n.p.ctx, jobs.LeaseQuery{Kind: kind, Worker: "w", TTL: time.Minute, Wait: jobs.MaxWait, EnforceTimeout: true})
	n.p.must(err)
	n.p.require(l != nil && l.Task.Needs.Timeout == want, "%s gave the lease %+v, want a timeout of %v", n, l, want)
	return l.Ticket
}

func (n *virtualNode) completeEmpty(ticket string) {
	output, err := n.tasks.Blobs.Receive(n.p.ctx, strings.NewReader(""))
	n.p.must(err)
	defer output.Release()
	_, err = single(n.tasks.Dispatcher.Report(n.p.ctx, []jobs.TaskReport{{Ticket: ticket, Output: output}}))
	n.p.must(err)
}

var timeoutScenarios = []scenario{
	{name: "the peer leases with the changed default", run: func(p *virtualPair) {
		p.x.setDefaultTimeout("changed", time.Minute)
		p.x.submitWithTimeout("changed", 0)
		p.x.setDefaultTimeout("changed", time.Hour)
		ticket := p.y.leaseWithTimeout("changed", time.Hour)

		_, err := single(p.y.tasks.Dispatcher.Report(p.ctx, []jobs.TaskReport{{Ticket: ticket, Back: true}}))
		p.must(err)
		p.y.setDefaultTimeout("changed", 2*time.Hour)
		p.x.completeEmpty(p.x.leaseWithTimeout("changed", 2*time.Hour))
	}},
	{name: "a repeated submit at the peer names the timeout", run: func(p *virtualPair) {
		p.x.setDefaultTimeout("named", time.Minute)
		p.x.submitWithTimeout("named", 0)
		p.y.submitWithTimeout("named", time.Minute)
		p.x.setDefaultTimeout("named", time.Hour)
		p.x.completeEmpty(p.x.leaseWithTimeout("named", time.Minute))
	}},
	{name: "a lease that is not replicated keeps its timeout at the peer", run: func(p *virtualPair) {
		p.x.setDefaultTimeout("adopted", time.Second)
		p.x.submitWithTimeout("adopted", 0)
		p.x.setDefaultTimeout("adopted", time.Hour)
		p.partition()
		ticket := p.x.leaseWithTimeout("adopted", time.Hour)

		p.sleep(10 * time.Second)
		l, err := p.y.tasks.Dispatcher.Renew(p.ctx, ticket, time.Minute, -1)
		p.must(err)
		p.require(l.Task.Needs.Timeout == time.Hour, "the renewed lease has a timeout of %v", l.Task.Needs.Timeout)
		p.y.completeEmpty(ticket)
	}},
	{name: "both nodes know when the progress last changed", run: func(p *virtualPair) {
		p.x.submitWithTimeout("stuck", 0)
		ticket, reportedAt := p.x.leaseWithTimeout("stuck", 0), time.Now()
		for _, n := range []*virtualNode{p.x, p.y, p.x} {
			_, err := n.tasks.Dispatcher.Renew(p.ctx, ticket, time.Minute, 0.5)
			p.must(err)
			p.sleep(10 * time.Second)
		}

		for _, n := range p.nodes() {
			task, _, err := n.store.TaskTable.Task(p.ctx, jobs.KeyID("", "", "stuck"))
			p.must(err)
			age := n.store.TaskTable.LeaseTime().Sub(task.ProgressAt)
			p.require((age-time.Since(reportedAt)).Abs() < time.Second, "the progress is %v old at %s, want %v", age, n, time.Since(reportedAt))
		}
		p.y.completeEmpty(ticket)
	}},
}
