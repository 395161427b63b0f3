package pairtest

import (
	"bytes"
	"maps"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

var testHeaders = map[string]string{"traceparent": "00-7f3a-01"}

// inputSizes has no input, one that is stored in the row, and a file.
var inputSizes = []int{0, smallBlob, largeBlob}

// submitWithHeaders submits a new job with testHeaders.
func (n *virtualNode) submitWithHeaders(inputSize int) *programJob {
	j := n.p.newJob()
	j.input = nil
	if inputSize > 0 {
		j.input = n.p.newBlob(inputSize)
	}
	n.resubmitWithHeaders(j, jobs.Needs{})
	return j
}

func (n *virtualNode) resubmitWithHeaders(j *programJob, needs jobs.Needs) {
	input, err := n.tasks.Blobs.Receive(n.p.ctx, bytes.NewReader(j.input))
	n.p.must(err)
	defer input.Release()
	n.submitOrder(jobs.TaskSpec{ID: j.id, Action: jobs.Action{Kind: j.kind}, Input: input, Needs: needs, Headers: testHeaders})
	n.p.settle()
}

func (n *virtualNode) storedTask(j *programJob) jobs.Task {
	task, found, err := n.store.TaskTable.Task(n.p.ctx, j.id)
	n.p.require(found && err == nil, "%s does not have %s: %v", n, j, err)
	return task
}

// requireHeaders checks the stored headers of j at the given nodes.
func (p *virtualPair) requireHeaders(j *programJob, want map[string]string, at ...*virtualNode) {
	p.settle()
	for _, n := range at {
		got := n.storedTask(j).Headers
		p.require(maps.Equal(got, want), "%s stores %s, with %d bytes of input, with the headers %v, want %v", n, j, len(j.input), got, want)
	}
}

// leaseWithHeaders waits for a lease of j, which must have testHeaders.
func (n *virtualNode) leaseWithHeaders(j *programJob) (ticket string) {
	ticket = n.awaitLease(j)
	l, err := n.tasks.Dispatcher.Leased(n.p.ctx, ticket)
	n.p.require(err == nil && maps.Equal(l.Task.Headers, testHeaders), "%s leased %s with the headers %v: %v", n, j, l.Task.Headers, err)
	return ticket
}

// failWithHeaders returns a failed job for each of inputSizes.
func (n *virtualNode) failWithHeaders() (failed []*programJob) {
	for _, size := range inputSizes {
		j := n.submitWithHeaders(size)
		n.p.must(n.fail(j, n.leaseWithHeaders(j)))
		failed = append(failed, j)
	}
	n.p.settle()
	return failed
}

// keepFor restarts n with another --keep-outputs.
func (n *virtualNode) keepFor(d time.Duration) {
	n.cfg.KeepOutputs = d
	n.restart()
	n.p.settle()
}

// skip advances both clocks, and lets the nodes delete what has expired.
func (p *virtualPair) skip(d time.Duration) {
	for _, n := range p.nodes() {
		n.setClock(time.Duration(n.clockOffset.Load()) + d)
	}
	p.sleep(2 * time.Minute)
}

// Guarantee: applications.
func TestPrograms_headersLiveAsLongAsTheInput(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runOnNewPairs(t, []scenario{{"a lease and a retry at the peer have them, until the job completes", func(p *virtualPair) {
		p.x.cfg.KeepInputs = true
		p.x.restart()
		p.settle()
		for _, j := range p.x.failWithHeaders() {
			p.y.restart()
			p.settle()
			p.must(p.y.retry(j))
			p.must(p.y.complete(j, p.y.leaseWithHeaders(j)))
			p.requireHeaders(j, nil, p.nodes()...)
		}
	}, nil}, {"a cancellation deletes them", func(p *virtualPair) {
		j := p.x.submitWithHeaders(smallBlob)
		p.requireHeaders(j, testHeaders, p.nodes()...)
		p.must(p.y.cancel(j))
		p.requireHeaders(j, nil, p.nodes()...)
	}, nil}, {"those of a failed job expire, also on a new disk", func(p *virtualPair) {
		p.x.keepFor(24 * time.Hour)
		p.y.keepFor(24 * time.Hour)
		failed := p.x.failWithHeaders()
		p.y.replaceDisk()
		for _, j := range failed {
			p.requireHeaders(j, testHeaders, p.nodes()...)
		}
		p.sleep(time.Minute) // y fetches the inputs
		p.skip(p.x.cfg.KeepOutputs + time.Hour)
		for _, j := range failed {
			p.requireHeaders(j, nil, p.nodes()...)
		}
	}, nil}, {"a row from the peer does not bring expired ones back", func(p *virtualPair) {
		p.y.keepFor(time.Hour)
		failed := p.x.failWithHeaders()
		p.skip(2 * time.Hour)
		for _, j := range failed {
			p.x.resubmitWithHeaders(j, jobs.Needs{Cores: 2})
			p.await("y has the changed row", func() bool { return p.y.storedTask(j).Needs.Cores == 2 })
			p.requireHeaders(j, testHeaders, p.x)
			p.requireHeaders(j, nil, p.y)
		}
		p.y.replaceDisk()
		for _, j := range failed {
			p.requireHeaders(j, nil, p.y)
		}
	}, nil}})
}
