package pairtest

import (
	"context"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/mutant"
	peersync "workmanager/sync"
)

const burstLag = 20 * time.Second

// TestPrograms_lag gives each scenario its own pair, because a burst takes a third of the room for blobs. The seed
// decides which node is the arbiter.
func TestPrograms_lag(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, s := range lagScenarios {
		t.Run(s.name, func(t *testing.T) {
			for seed := 1; seed <= tier.Repeats(1, 2); seed++ {
				if err := runVirtualPair(t, seed, s.run); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

var lagScenarios = []scenario{
	{"a completed job is not leased again", func(p *virtualPair) {
		j := p.x.submitNew()
		j.output = p.newBlob(smallBlob)
		p.x.lagFeed(burstLag)
		p.x.run(j)
		p.require(isOpen(p.y.row(j)), "%s does not lag", p.y)
		p.y.requireNoLease(j.kind, burstLag, "its peer has completed the job")
		p.endLag()
	}, []string{mutant.RuleLagDelaysTimers}},

	{"a lease that is renewed at the peer does not expire", func(p *virtualPair) {
		j := p.x.submitNew()
		ticket := p.x.awaitLease(j)
		p.await("the lease is replicated", func() bool { return p.y.task(j.id).Phase == jobs.Leased })
		p.x.lagFeed(burstLag)
		for range 30 {
			_, err := p.x.tasks.Dispatcher.Renew(p.ctx, ticket, leaseTTL, -1)
			p.must(err)
			p.sleep(time.Second)
			p.require(p.y.task(j.id).Phase == jobs.Leased, "the lease has expired at %s", p.y)
		}
		p.endLag()
		p.must(p.x.complete(j, ticket))
	}, []string{mutant.RuleLagDelaysTimers}},

	{"a removed schedule does not fire", func(p *virtualPair) {
		p.x.setMinutelyDueIn(burstLag / 2)
		p.x.lagFeed(burstLag)
		_, err := p.x.tasks.Cron.Remove(p.ctx, "", minutelyKind)
		p.must(err)
		p.sleep(burstLag + 5*time.Second)
		p.endLag()
		p.require(p.y.store.Kind(minutelyKind).Queued == 0, "the schedule has fired")
	}, []string{mutant.RuleLagDelaysTimers}},

	{"lasting lag makes leases and slots 45 s late, and delays not at all", func(p *virtualPair) {
		defer p.startGossip()()
		p.x.setMinutelyDueIn(leaseTTL)
		abandoned, delayed := p.y.submitNew(), jobs.ID{1}
		p.y.awaitLease(abandoned)
		p.y.submitOrder(jobs.TaskSpec{ID: delayed, RunAt: time.Now().Add(10 * time.Second), Action: jobs.Action{Kind: "delayed"}})
		start := time.Now()
		p.x.lagFeed(burstLag)
		p.x.uplink.setRate(slowRate / 3)

		p.sleep(time.Until(start.Add(11 * time.Second)))
		p.require(p.y.task(delayed).Phase == jobs.Ready, "the delay has not ended")
		p.sleep(time.Until(start.Add(leaseTTL + 43*time.Second)))
		p.require(p.y.task(abandoned.id).Phase == jobs.Leased, "the lease has expired early")
		p.require(p.y.store.Kind(minutelyKind).Queued == 0, "the slot has fired early")
		p.sleep(4 * time.Second)
		p.require(p.y.pair.Lag() == 45*time.Second, "the lag has ended")
		p.require(p.y.task(abandoned.id).Phase == jobs.Ready, "the lease has not expired")
		p.require(p.y.store.Kind(minutelyKind).Queued == 1, "the slot has not fired")
		p.endLag()
	}, []string{mutant.RuleLagDelaysTimers}},
}

// endLag checks that the lag has left both nodes current, and lets them catch up.
func (p *virtualPair) endLag() {
	for _, n := range p.nodes() {
		p.require(n.pair.State() == peersync.StateCurrent, "%s is %s", n, n.pair.State())
	}
	p.setLink(0, 0)
	p.settle()
}

const minutelyKind = "minutely"

// setMinutelyDueIn waits until d before a full minute, and sets a schedule whose first slot is that minute.
func (n *virtualNode) setMinutelyDueIn(d time.Duration) {
	slot := time.Now().Add(d).Truncate(time.Minute).Add(time.Minute)
	n.p.sleep(time.Until(slot) - d)
	n.putSchedule(minutelyKind, cron.Spec{Cron: "* * * * *", Zone: "UTC", Kind: minutelyKind})
}

func (n *virtualNode) submitOrder(o jobs.TaskSpec) {
	_, err := single(n.tasks.Dispatcher.Submit(n.p.ctx, []jobs.TaskSpec{o}, jobs.AckDefault))
	n.p.must(err)
}

// TestPrograms_retryWaitsOnlyForALiveWorker fails a job at x, beside another worker that has asked for its kind.
func TestPrograms_retryWaitsOnlyForALiveWorker(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const retryDelay = 4 * time.Second
	for name, c := range map[string]struct {
		isAtPeer, hasExited bool
		within              time.Duration // after the retry delay
	}{
		"exited":              {hasExited: true, within: time.Second / 2},
		"exited at the peer":  {hasExited: true, isAtPeer: true, within: 2500 * time.Millisecond},
		"waiting":             {within: time.Second / 2},
		"waiting at the peer": {isAtPeer: true, within: time.Second / 2},
	} {
		t.Run(name, func(t *testing.T) {
			err := runVirtualPair(t, 1, func(p *virtualPair) {
				leases := make(chan *jobs.TaskLease, 2)
				poll := func(ctx context.Context, n *virtualNode, worker string) {
					p.pending.Go(func() {
						q := jobs.LeaseQuery{Kind: "k", Worker: worker, TTL: time.Hour, Wait: jobs.MaxWait}
						if l, _ := n.tasks.Dispatcher.Lease(ctx, q); l != nil {
							leases <- l
						}
					})
				}
				p.x.submitOrder(jobs.TaskSpec{ID: jobs.ID{1}, Retries: 1, Action: jobs.Action{Kind: "k"}})
				poll(p.ctx, p.x, "failing")
				first := <-leases

				at, want := p.x, "other"
				if c.isAtPeer {
					at = p.y
				}
				ctx, exit := context.WithCancel(p.ctx)
				defer exit()
				poll(ctx, at, "other")
				p.sleep(3 * time.Second)
				if c.hasExited {
					exit()
					want = "failing"
				}

				_, err := single(p.x.tasks.Dispatcher.Report(p.ctx, []jobs.TaskReport{{Ticket: first.Ticket, Error: "exit 1", RetryAfter: retryDelay}}))
				p.must(err)
				poll(p.ctx, p.x, "failing")
				p.sleep(retryDelay + c.within)
				p.require(len(leases) == 1, "the retry has not started")
				got := (<-leases).Task.Worker
				p.require(got == want, "the retry went to worker %q, want %q", got, want)
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
}
