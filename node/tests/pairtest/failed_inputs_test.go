package pairtest

import (
	"net/http"
	"os"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
)

// failAndAge returns failed jobs that are older than --keep-outputs.
func (p *virtualPair) failAndAge() []*programJob {
	failed := p.x.failWithHeaders()
	p.sleep(time.Second) // y fetches the inputs
	p.skip(2 * store.DefaultKeep)
	return failed
}

// retryAlone crashes the peer of n, and then runs the failed jobs again.
func (n *virtualNode) retryAlone(failed []*programJob) {
	n.peer.crash()
	for _, j := range failed {
		n.p.must(n.retry(j))
		n.p.must(n.complete(j, n.leaseWithHeaders(j)))
	}
	n.peer.start()
}

// Guarantee: failing-jobs.
func TestPrograms_failedJobKeepsItsInputAsLongAsItIsListed(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runOnNewPairs(t, []scenario{{name: "at either node", run: func(p *virtualPair) {
		failed := p.failAndAge()
		_, details, err := p.y.client.Details(p.ctx, failed[1].id)
		p.must(err)
		want := p.y.row(failed[1]).Key().Add(p.y.cfg.Retention)
		p.require(details.Input.KeptUntil != nil && details.Input.KeptUntil.Sub(want).Abs() < time.Second, "got the input %+v, want it kept until %v", details.Input, want)

		p.y.retryAlone(failed)
	}}, {name: "on a new disk", run: func(p *virtualPair) {
		failed := p.failAndAge()
		p.y.replaceDisk()
		p.settle()
		p.sleep(time.Minute)
		p.y.retryAlone(failed)
	}}, {name: "on a new disk whose copy was interrupted", run: func(p *virtualPair) {
		failed := p.failAndAge()
		p.x.blockRequests(blobRoute)
		p.y.replaceDisk()
		p.await("y has the rows", func() bool { return p.y.row(failed[2]).Rank == jobs.Failed })
		p.y.restart()
		p.settle()
		p.sleep(time.Minute)
		p.y.retryAlone(failed)
	}}, {name: "a start does not wait for inputs that were deleted", run: func(p *virtualPair) {
		p.x.keepFor(time.Hour)
		p.y.keepFor(time.Hour)
		p.failAndAge()

		p.x.blockRequests(blobRoute)
		p.y.cfg.KeepOutputs = store.DefaultKeep
		p.y.restart()
		p.sleep(3 * time.Second)
		resp, body := p.y.request("GET", "/readyz?sync=true", "")
		p.require(resp.StatusCode == http.StatusOK, "/readyz?sync=true got %s: %s", resp.Status, body)
	}}, {name: "an old input yields while the peer is down", run: func(p *virtualPair) {
		large := p.failAndAge()[2]
		p.x.crash()
		p.sleep(time.Minute)
		p.y.diskBytes.Store(64 << 10)
		p.sleep(time.Minute)
		_, err := os.Stat(p.y.blobPath(large.input))
		p.require(os.IsNotExist(err), "y keeps an old input although space is short: %v", err)

		p.x.start()
	}}, {name: "a copy of an old input yields to a shortage", run: func(p *virtualPair) {
		large := p.failAndAge()[2]
		p.y.diskBytes.Store(64 << 10) // even an empty database is over budget
		p.y.replaceDisk()
		p.settle()
		p.sleep(time.Minute)
		_, err := os.Stat(p.y.blobPath(large.input))
		p.require(os.IsNotExist(err), "y keeps an old input although space is short: %v", err)

		p.must(p.y.retry(large)) // x still has it
	}}})
}
