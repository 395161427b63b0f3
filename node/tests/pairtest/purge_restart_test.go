package pairtest

import (
	"crypto/rand"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	customer     = "acct-7"
	customerJobs = 1100 // three pages of an action
)

// submitOfCustomer submits jobs with the customer's label.
func (n *virtualNode) submitOfCustomer(count int) {
	batch := make([]jobs.TaskSpec, count)
	for i := range batch {
		id, err := jobs.NewID(time.Now(), rand.Reader)
		n.p.must(err)
		batch[i] = jobs.TaskSpec{ID: id, Action: jobs.Action{Kind: "k"}, Tags: jobs.Tags{Label: customer}}
	}
	_, err := n.tasks.Dispatcher.Submit(n.p.ctx, batch, jobs.AckBoth)
	n.p.must(err)
}

func (n *virtualNode) openOfCustomer() int64 {
	totals, err := n.store.Browser.Totals(n.p.ctx, jobs.Filter{Label: customer})
	n.p.must(err)
	return totals.Of(jobs.StateOpen)
}

// actAcross sends an action to node x, and calls interrupt once it is partly done.
func (p *virtualPair) actAcross(c *client.Client, req api.ActionRequest, interrupt func()) (a api.Action, err error) {
	p.x.submitOfCustomer(customerJobs)
	p.x.setCommitTime(700 * time.Millisecond)
	ended := make(chan struct{})
	var hasProgress atomic.Bool
	p.pending.Go(func() {
		defer close(ended)
		a, err = c.Act(p.ctx, req, func(a api.Action) { hasProgress.Store(a.Changed > 0) })
	})
	p.await("the action has changed some jobs", hasProgress.Load)

	p.x.setCommitTime(0)
	interrupt()
	<-ended
	return a, err
}

// Guarantee: restarts.
func TestPurge_ofALabelOutlastsItsNode(t *testing.T) {
	purge := func(p *virtualPair, c *client.Client, interrupt func()) {
		req := api.ActionRequest{Do: api.DoPurge, Filter: &api.JobFilter{Label: customer}, Expect: new(int64(customerJobs))}
		a, err := p.actAcross(c, req, interrupt)
		p.must(err)
		p.require(a.Jobs == customerJobs && a.Changed == customerJobs && a.Skipped == 0, "got %+v, want %d purged jobs", a, customerJobs)
		p.await("no job is left", func() bool { return p.y.openOfCustomer() == 0 })
	}

	runScenarios(t, []scenario{
		{name: "a stop", run: func(p *virtualPair) {
			purge(p, p.newClient(nil, p.x, p.y), func() { p.x.shutDown() })
			p.x.start()
		}},
		{name: "a crash", run: func(p *virtualPair) {
			purge(p, p.newClient(nil, p.x, p.y), p.x.crash)
			p.x.start()
		}},
		{name: "a slow restart of the client's only node", run: func(p *virtualPair) {
			purge(p, p.x.client, func() {
				p.x.shutDown()
				p.sleep(15 * time.Second)
				p.x.start()
			})
		}},
	})
}

func TestAction_otherThanAPurgeOfALabelIsNotRepeated(t *testing.T) {
	stop := func(req api.ActionRequest) func(*virtualPair) {
		return func(p *virtualPair) {
			a, err := p.actAcross(p.newClient(nil, p.x, p.y), req, func() { p.x.shutDown() })
			p.require(err != nil && p.y.openOfCustomer() > 0, "got %+v, %v; want an error, and open jobs", a, err)
			p.x.start()
		}
	}

	runScenarios(t, []scenario{
		{name: "a cancel", run: stop(api.ActionRequest{Do: api.DoCancel, Filter: &api.JobFilter{Label: customer}})},
		{name: "another filter", run: stop(api.ActionRequest{Do: api.DoPurge, Filter: &api.JobFilter{Label: customer, Kind: "k"}})},
	})
}
