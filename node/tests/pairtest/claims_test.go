package pairtest

import (
	"slices"
	"sync"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/mutant"
	"workmanager/jobs/replica"
)

func TestPrograms_claims(t *testing.T) {
	t.Parallel()
	runScenarios(t, claimScenarios)
}

// arbiter returns the node that settles claims, and the other node.
func (p *virtualPair) arbiter() (arbiter, other *virtualNode) {
	if p.x.cfg.Name < p.y.cfg.Name {
		return p.x, p.y
	}
	return p.y, p.x
}

// blockFeeds delays all rows. The nodes count as connected for another half second.
func (p *virtualPair) blockFeeds() {
	p.x.blockResponses(feedRoute)
	p.y.blockResponses(feedRoute)
}

// leaseOwn leases j as its submitter does, and reports whether it got the lease.
func (n *virtualNode) leaseOwn(j *programJob, worker string) bool {
	out, err := n.tasks.Dispatcher.LeaseJob(n.p.ctx, j.id, worker, leaseTTL)
	n.p.must(err)
	return out.Ticket != ""
}

var claimScenarios = []scenario{
	{"only the first claim of an attempt passes", func(p *virtualPair) {
		_, other := p.arbiter()
		one, two := p.newJob().id, p.newJob().id
		got := other.pair.Claim(p.ctx, []replica.Claim{
			{ID: one, Attempt: 2},
			{ID: one, Attempt: 2},
			{ID: one, Attempt: 1},
			{ID: one, Attempt: 3},
			{ID: two, Attempt: 1, Holder: "run"},
			{ID: two, Attempt: 1, Holder: "run"},
			{ID: two, Attempt: 1, Holder: "another run"},
			{ID: two, Attempt: 1},
		})
		want := []bool{true, false, false, true, true, true, false, false}
		p.require(slices.Equal(got, want), "the claims passed as %v, want %v", got, want)
	}, []string{mutant.RuleClaimOnce}},

	{"a lease is exclusive before its row has arrived", func(p *virtualPair) {
		for _, n := range p.nodes() {
			taken, own := n.submitNew(), n.submitNew()
			p.blockFeeds()
			p.require(n.lease(taken, "first") != "" && n.leaseOwn(own, "first"), "%s gave no lease", n)
			for _, j := range []*programJob{taken, own} {
				p.require(n.peer.lease(j, "second") == "" && !n.peer.leaseOwn(j, "second"), "both nodes leased %s", j)
			}
			p.settle()
		}
	}, []string{mutant.RuleClaimOnce, mutant.RuleClaimAtPeer}},

	{"concurrent workers at both nodes get each job once", func(p *virtualPair) {
		for range 4 {
			j := p.x.submitNew()
			p.blockFeeds()
			leases, errs := make([]*jobs.TaskLease, 6), make([]error, 6)
			var workers sync.WaitGroup
			for i := range leases {
				workers.Go(func() {
					leases[i], errs[i] = p.nodes()[i%2].tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: j.kind, TTL: leaseTTL})
				})
			}
			workers.Wait()
			for _, err := range errs {
				p.must(err)
			}
			leases = slices.DeleteFunc(leases, func(l *jobs.TaskLease) bool { return l == nil })
			p.require(len(leases) == 1, "%s was leased %d times", j, len(leases))
			p.settle()
			p.must(p.y.complete(j, leases[0].Ticket))
		}
	}, nil},

	{"the claim of a node that crashed expires", func(p *virtualPair) {
		arbiter, other := p.arbiter()
		j := p.x.submitNew()
		p.require(slices.Equal(other.pair.Claim(p.ctx, []replica.Claim{{ID: j.id, Attempt: 1}}), []bool{true}), "the claim did not pass")
		other.crash()
		p.require(arbiter.lease(j, "w") == "", "%s leased a claimed job", arbiter)
		p.sleep(6 * time.Second)
		p.require(arbiter.lease(j, "w") != "", "the claim still holds after 6 s")
		other.start()
	}, nil},

	{"in a partition both nodes lease, and agree on one output", func(p *virtualPair) {
		j := p.x.submitNew()
		p.partition()
		atX, atY := p.x.lease(j, "at x"), p.y.lease(j, "at y")
		p.require(atX != "" && atY != "", "a node gave no lease without its peer")
		p.must(p.x.complete(j, atX))
		outputs := [][]byte{j.output, p.newBlob(largeBlob)}
		j.output = outputs[1]
		p.must(p.y.complete(j, atY))
		j.output = slices.MinFunc(outputs, func(a, b []byte) int {
			x, y := blobSum(a), blobSum(b)
			return slices.Compare(x[:], y[:])
		})
		p.settle()
		p.checkOutput(j)
	}, nil},
}
