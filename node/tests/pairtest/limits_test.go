package pairtest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/mutant"
	"workmanager/jobs/replica"
	"workmanager/jobs/rights"
)

// Guarantee: kind-limits.
func TestPrograms_limits(t *testing.T) {
	t.Parallel()
	runScenarios(t, limitScenarios)
}

// limitedKind sets a limit for a new kind at n, and submits count jobs of it.
func (n *virtualNode) limitedKind(concurrency int, rate jobs.Rate, count int) (kind string, ids []jobs.ID) {
	n.p.blobs++
	kind = fmt.Sprint("limited", n.p.blobs)
	n.setLimit(jobs.KindLimit{Kind: kind, Concurrency: concurrency, Rate: rate})
	var batch []jobs.TaskSpec
	for i := range count {
		ids = append(ids, jobs.KeyID("", kind, fmt.Sprint(i)))
		batch = append(batch, jobs.TaskSpec{ID: ids[i], Action: jobs.Action{Kind: kind}})
	}
	_, err := n.tasks.Dispatcher.Submit(n.p.ctx, batch, jobs.AckDefault)
	n.p.must(err)
	n.p.settle()
	return kind, ids
}

func (n *virtualNode) setLimit(l jobs.KindLimit) {
	_, err := n.tasks.Registrar.SetLimit(n.p.ctx, l)
	n.p.must(err)
	synctest.Wait()
}

// leaseAll leases as many jobs of a kind as n allows now, and requires that number to be want.
func (n *virtualNode) leaseAll(kind string, ttl time.Duration, want int) []jobs.TaskLease {
	leases, err := n.tasks.Dispatcher.LeaseMany(n.p.ctx, jobs.LeaseQuery{Kind: kind, TTL: ttl, Max: 100})
	n.p.must(err)
	n.p.require(len(leases) == want, "%s leased %d jobs, want %d", n, len(leases), want)
	synctest.Wait()
	return leases
}

func (n *virtualNode) endLease(l jobs.TaskLease) error {
	_, err := single(n.tasks.Dispatcher.Report(n.p.ctx, []jobs.TaskReport{{Ticket: l.Ticket, Error: "ended", Final: true}}))
	return err
}

// work runs three workers at each node for a while, with jobs that take 10 ms. It returns the starts, and
// the largest number of jobs that ran together.
func (p *virtualPair) work(kind string, d time.Duration) (starts []time.Time, peak int) {
	ctx, cancel := context.WithTimeout(p.ctx, d)
	defer cancel()
	var mu sync.Mutex // guards the results and running
	var workers sync.WaitGroup
	running := 0
	for i := range 6 {
		workers.Go(func() {
			for ctx.Err() == nil {
				l, _ := p.nodes()[i%2].tasks.Dispatcher.Lease(ctx, jobs.LeaseQuery{Kind: kind, TTL: leaseTTL, Wait: d})
				if l == nil {
					continue
				}
				mu.Lock()
				running++
				starts, peak = append(starts, time.Now()), max(peak, running)
				mu.Unlock()
				time.Sleep(10 * time.Millisecond)
				mu.Lock()
				running--
				mu.Unlock()
				_ = p.nodes()[i/3].endLease(*l) // a lease that stays shows in the number of starts
			}
		})
	}
	workers.Wait()
	return starts, peak
}

func TestPrograms_servingClientUsesLeasesButReadsNoJobs(t *testing.T) {
	runScenarios(t, []scenario{{name: "a client serves another owner's job", run: func(p *virtualPair) {
		order := jobs.TaskSpec{ID: jobs.KeyID("", "", "mail"), Owner: "shop", Action: jobs.Action{Kind: "mail"}}
		_, err := single(p.x.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{order}, jobs.AckDefault))
		p.must(err)
		ticket := p.x.leaseAll("mail", time.Hour, 1)[0].Ticket
		mailer := rights.WithView(rights.WithOwner(p.ctx, "mailer"), "mailer")
		_, err = p.y.tasks.Dispatcher.Renew(rights.WithServedKinds(mailer, []string{"sms"}), ticket, time.Hour, -1)
		p.require(jobs.CodeOf(err) == jobs.CodeNotFound, "a renewal by a client that serves another kind returned %v", err)

		mailer = rights.WithServedKinds(mailer, []string{"mail"})
		_, err = p.y.tasks.Dispatcher.LeaseJob(mailer, order.ID, "w", time.Hour)
		p.require(jobs.CodeOf(err) == jobs.CodeNotFound, "LeaseJob returned %v", err)
		_, err = p.y.tasks.Blobs.Input(mailer, order.ID)
		p.require(jobs.CodeOf(err) == jobs.CodeNotFound, "Input returned %v", err)
		_, err = p.y.tasks.Dispatcher.Renew(mailer, ticket, time.Hour, -1)
		p.must(err)
		_, err = single(p.y.tasks.Dispatcher.Report(mailer, []jobs.TaskReport{{Ticket: ticket, Error: "ended", Final: true}}))
		p.must(err)
	}}})
}

var limitScenarios = []scenario{
	{"workers at both nodes fill the slots at once, and no more", func(p *virtualPair) {
		kind, _ := p.x.limitedKind(2, jobs.Rate{}, 70)
		starts, peak := p.work(kind, 300*time.Millisecond)
		p.require(peak == 2 && len(starts) >= 40, "%d jobs ran, at most %d together; want about 60 and 2", len(starts), peak)
	}, nil},

	{"a job is not passed over after a permit for it was returned", func(p *virtualPair) {
		for _, n := range p.nodes() {
			for _, holder := range p.nodes() {
				kind, ids := n.limitedKind(2, jobs.Rate{}, 1)
				permits := []replica.Permit{{ID: ids[0], Kind: kind, Attempt: 1}}
				_, err := holder.tasks.Dispatcher.Admit(p.ctx, permits, nil)
				p.must(err)
				n.leaseAll(kind, time.Hour, 0)
				_, err = holder.tasks.Dispatcher.Admit(p.ctx, nil, permits)
				p.must(err)
				p.sleep(10 * time.Millisecond)
				p.must(n.endLease(n.leaseAll(kind, time.Hour, 1)[0]))
			}
		}
	}, nil},

	{"workers at both nodes pass over no job", func(p *virtualPair) {
		kind, ids := p.x.limitedKind(2, jobs.Rate{}, 60)
		starts, _ := p.work(kind, 2*time.Second)
		p.require(len(starts) == len(ids), "%d of %d jobs ran before a claim could expire", len(starts), len(ids))
	}, nil},

	{"workers at both nodes reach the rate, and no window exceeds it", func(p *virtualPair) {
		rate := jobs.Rate{Count: 5, Per: 130 * time.Millisecond}
		kind, _ := p.x.limitedKind(0, rate, 60)
		starts, _ := p.work(kind, 10*rate.Per-time.Millisecond)
		p.require(len(starts) >= 45, "%d jobs started in 10 periods of %v", len(starts), rate)
		for i, at := range starts[rate.Count:] {
			p.require(at.Sub(starts[i]) >= rate.Per, "6 jobs started within %v", at.Sub(starts[i]))
		}
	}, nil},

	{"leases count before their rows arrive, also the submitter's own", func(p *virtualPair) {
		for _, n := range p.nodes() {
			for _, limit := range []jobs.KindLimit{{Concurrency: 3}, {Rate: jobs.Rate{Count: 3, Per: time.Hour}}} {
				kind, ids := n.limitedKind(limit.Concurrency, limit.Rate, 8)
				p.blockFeeds()
				p.require(n.leaseOwn(&programJob{id: ids[7]}, "run"), "%s gave the submitter no lease", n)
				p.require(n.leaseOwn(&programJob{id: ids[5]}, "run"), "%s gave the submitter no second lease", n)
				n.peer.leaseAll(kind, time.Hour, 1)
				n.leaseAll(kind, time.Hour, 0)
				p.require(!n.peer.leaseOwn(&programJob{id: ids[6]}, "run"), "a submitter exceeded the limit")
				p.settle()
				own := jobs.TaskSpec{ID: jobs.KeyID("", kind, "own"), Action: jobs.Action{Kind: kind}, Worker: "run", TTL: time.Hour}
				out, err := single(n.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{own}, jobs.AckDefault))
				p.require(err == nil && out.Ticket == "", "a submission exceeded the limit: %v", err)
			}
		}
	}, []string{mutant.RulePermitHoldsSlot, mutant.RulePermitHoldsStart, mutant.RulePermitAtPeer}},

	{"a late renewal revives a lease only if a slot is free", func(p *virtualPair) {
		kind, ids := p.x.limitedKind(1, jobs.Rate{}, 2)
		late := p.x.leaseAll(kind, time.Second, 1)[0]
		p.sleep(3 * time.Second)
		_, err := p.y.tasks.Dispatcher.Renew(p.ctx, late.Ticket, time.Second, -1)
		p.must(err)
		p.x.leaseAll(kind, time.Hour, 0)
		p.sleep(3 * time.Second)
		p.require(p.x.leaseOwn(&programJob{id: ids[1]}, "run"), "the slot of an expired lease is not free")
		_, err = p.y.tasks.Dispatcher.Renew(p.ctx, late.Ticket, time.Second, -1)
		p.require(jobs.CodeOf(err) == jobs.CodeLeaseEnded, "a renewal without a free slot returned %v", err)
	}, nil},

	{"a changed limit applies at once, and other kinds go on", func(p *virtualPair) {
		kind, _ := p.x.limitedKind(1, jobs.Rate{}, 6)
		p.x.leaseAll(kind, time.Hour, 1)
		p.y.run(p.x.submitNew())
		p.y.setLimit(jobs.KindLimit{Kind: kind, Concurrency: 3})
		p.x.leaseAll(kind, time.Hour, 2)
		p.x.setLimit(jobs.KindLimit{Kind: kind})
		p.y.leaseAll(kind, time.Hour, 3)
	}, nil},

	{"in a partition each node applies the whole limit, and the newest limit wins", func(p *virtualPair) {
		kind, _ := p.x.limitedKind(2, jobs.Rate{}, 8)
		p.partition()
		for _, n := range p.nodes() {
			n.leaseAll(kind, time.Hour, 2)
			n.leaseAll(kind, time.Hour, 0)
		}
		p.x.setLimit(jobs.KindLimit{Kind: kind, Concurrency: 5})
		p.sleep(time.Second)
		p.y.setLimit(jobs.KindLimit{Kind: kind})
		p.settle()
		p.await("the limit is cleared at both nodes", func() bool {
			return !slices.ContainsFunc(p.nodes(), func(n *virtualNode) bool {
				limits, err := n.tasks.Catalog.Limits(p.ctx)
				return err != nil || limits.Of(kind) != nil
			})
		})
	}, nil},

	{"neither a takeover nor a restart allows a burst", func(p *virtualPair) {
		for _, n := range p.nodes() {
			kind, _ := n.limitedKind(0, jobs.Rate{Count: 5, Per: time.Hour}, 20)
			p.blockFeeds()
			leases, err := n.tasks.Dispatcher.LeaseMany(p.ctx, jobs.LeaseQuery{Kind: kind, TTL: time.Hour, Max: 3})
			p.require(len(leases) == 3, "%s leased %d jobs: %v", n, len(leases), err)
			n.crash()
			p.sleep(10 * time.Second)
			n.peer.leaseAll(kind, time.Hour, 2)
			n.peer.restart()
			p.await("the node may lease", n.peer.pair.MayLease)
			n.peer.leaseAll(kind, time.Hour, 0)
			n.start()
			p.settle()
			p.sleep(2 * time.Second)
			n.peer.crash()
			n.leaseAll(kind, time.Hour, 0)
			n.peer.start()
			p.settle()
		}
	}, []string{mutant.RuleStartsSurvive}},
}

func TestPrograms_listOfKindsObeysLimitsAtBothNodes(t *testing.T) {
	runScenarios(t, []scenario{{name: "a waiting list gets a freed slot", run: func(p *virtualPair) {
		one, _ := p.x.limitedKind(1, jobs.Rate{}, 5)
		two, _ := p.y.limitedKind(2, jobs.Rate{}, 5)
		q := jobs.LeaseQuery{Kinds: []string{one, two}, TTL: time.Hour, Max: 100, Wait: time.Second}
		first, err := p.x.tasks.Dispatcher.LeaseMany(p.ctx, q)
		p.must(err)
		p.require(len(first) == 3, "leased %d jobs, want 3", len(first))
		p.settle()

		var next []jobs.TaskLease
		var polling sync.WaitGroup
		polling.Go(func() { next, err = p.y.tasks.Dispatcher.LeaseMany(p.ctx, q) })
		synctest.Wait()
		p.must(p.x.endLease(first[1]))
		polling.Wait()
		p.must(err)
		p.require(len(next) == 1 && next[0].Job.Kind == two, "the peer leased %v, want one %s job", next, two)
	}}})
}
