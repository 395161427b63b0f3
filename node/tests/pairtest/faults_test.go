package pairtest

import (
	"bytes"
	"context"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/space"
	"workmanager/web/client"
)

func TestPrograms_faults(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runScenarios(t, faultScenarios)
}

// work runs a worker for j at n, and returns the count of its runs and a function that stops it.
func (n *virtualNode) work(j *programJob) (runs *atomic.Int64, stop func()) {
	runs = new(atomic.Int64)
	ctx, cancel := context.WithCancel(n.p.ctx)
	done := make(chan struct{})
	n.p.pending.Go(func() {
		defer close(done)
		for ctx.Err() == nil {
			_, err := n.client.Work(ctx, j.kind, client.WorkOptions{Worker: "w", Wait: time.Second, Lease: leaseTTL}, func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
				runs.Add(1)
				return bytes.NewReader(j.output), nil
			})
			if err != nil {
				time.Sleep(time.Second)
			}
		}
	})
	return runs, func() { cancel(); <-done }
}

// fillDisk takes the node's room for blobs with uploads, until free is called.
func (n *virtualNode) fillDisk() (free func()) {
	n.p.logf("fill the disk of %s", n)
	var uploads []jobs.Upload
	for size := maxBlobBytes; size >= largeBlob; {
		u, err := n.tasks.Blobs.Receive(space.WithPurpose(n.p.ctx, space.Output), bytes.NewReader(n.p.newBlob(size)))
		if jobs.CodeOf(err) == jobs.CodeDiskFull {
			size /= 2
			continue
		}
		n.p.must(err)
		uploads = append(uploads, u)
	}
	return func() {
		for _, u := range uploads {
			u.Release()
		}
	}
}

var faultScenarios = []scenario{
	{name: "an output over the limit fails the job once", run: func(p *virtualPair) {
		j := p.x.submitNew()
		j.output, j.mayFail = p.newBlob(maxBlobBytes+1), true
		runs, stop := p.y.work(j)
		p.await("the job fails", func() bool { return p.x.row(j).Rank == jobs.Failed })
		stop()
		reason := p.x.row(j).Err
		p.require(runs.Load() == 1 && strings.Contains(reason, "--max-input-bytes"), "failed after %d runs with %q", runs.Load(), reason)
	}},

	{name: "an output without room is sent again", run: func(p *virtualPair) {
		j := p.x.submitNew()
		j.output = p.newBlob(maxBlobBytes)
		free := p.x.fillDisk()
		runs, stop := p.x.work(j)
		p.sleep(3 * leaseTTL)
		p.require(p.x.view(j).Leased && p.y.lease(j, "other") == "", "the worker did not keep its lease")
		free()
		p.await("the job completes", func() bool { return p.y.row(j).Rank == jobs.Completed })
		stop()
		p.require(runs.Load() == 1, "the program ran %d times", runs.Load())
	}},

	{name: "a failed job can be retried after both disks were replaced", run: func(p *virtualPair) {
		p.x.blockRequests(blobRoute)
		j := p.x.submitNew()
		p.must(p.x.fail(j, p.x.awaitLease(j)))
		for _, n := range p.nodes() {
			p.settle()
			p.sleep(5 * time.Second)
			n.replaceDisk()
		}
		p.settle()
		n := pick(p.rng, p.nodes()...)
		p.must(n.retry(j))
		n.peer.run(j)
	}},

	{name: "leases get a full period after an outage", run: func(p *virtualPair) {
		const ttl = 7 * time.Second
		j := p.x.submitNew()
		l, err := p.x.tasks.Dispatcher.Lease(p.ctx, jobs.LeaseQuery{Kind: j.kind, Worker: "w", TTL: ttl})
		p.require(l != nil, "no lease: %v", err)
		p.settle()
		p.x.crash()
		p.y.crash()
		p.sleep(9 * time.Second)
		p.x.start()
		p.y.start()
		p.sleep(ttl - time.Second)
		for _, n := range p.nodes() {
			p.require(n.lease(j, "other") == "", "%s ended the lease before the worker could renew it", n)
		}
		p.sleep(4 * time.Second)
		p.require(p.y.lease(j, "other") != "", "the lease of a dead worker does not end")
	}},

	{name: "a cancel that races with the output answers completed", run: func(p *virtualPair) {
		for _, route := range []string{feedRoute, blobRoute} {
			j := p.x.submitNew()
			ticket := p.x.awaitLease(j)
			j.mayCancel = true
			p.x.blockResponses(route)
			var answer jobs.View
			var sendErr, cancelErr error
			var calls sync.WaitGroup
			calls.Go(func() { _, sendErr = p.x.sendOutput(j, ticket) })
			p.sleep(time.Millisecond)
			calls.Go(func() { answer, cancelErr = p.y.client.Cancel(p.ctx, j.id, false, jobs.AckDefault) })
			p.sleep(time.Duration(p.rng.Int64N(int64(200 * time.Millisecond))))
			p.x.unblock()
			calls.Wait()
			p.must(sendErr)
			p.must(cancelErr)
			p.require(answer.Rank == jobs.Completed, "the cancel of a completed job was answered %s, %+v", answer.Rank, answer.Durability)
			p.settle()
			p.checkOutput(j)
		}
	}},

	{name: "a clock that jumps ahead deletes no output", run: func(p *virtualPair) {
		j := p.x.submitNew()
		p.x.run(j)
		p.x.setClock(8 * 24 * time.Hour)
		p.sleep(3 * time.Second)
		p.x.setClock(0)
		p.settle()
		p.checkOutput(j)
	}},

	{name: "a clock that is set back extends no lease", run: func(p *virtualPair) {
		j := p.x.submitNew()
		p.x.awaitLease(j)
		p.x.setClock(-time.Hour)
		p.y.setClock(-time.Hour) // or the peer would end the lease
		p.sleep(leaseTTL - time.Second)
		p.require(p.x.lease(j, "other") == "", "the lease ended early")
		p.sleep(4 * time.Second)
		p.require(p.x.lease(j, "other") != "", "a lease of %s still holds after 6 s", leaseTTL)
		p.x.setClock(0)
		p.y.setClock(0)
	}},
}

func TestPrograms_outputWithoutRoomFailsAfterTenMinutes(t *testing.T) {
	tier.Long(t)
	if err := runVirtualPair(t, 1, func(p *virtualPair) {
		j := p.x.submitNew()
		j.output, j.mayFail = p.newBlob(maxBlobBytes), true
		defer p.x.fillDisk()()
		runs, stop := p.x.work(j)
		p.sleep(10*time.Minute - time.Second)
		p.require(p.x.view(j).Leased, "the worker gave up early")
		p.await("the job fails", func() bool { return p.y.row(j).Rank == jobs.Failed })
		stop()
		reason := p.y.row(j).Err
		p.require(runs.Load() == 1 && strings.Contains(reason, "room"), "failed after %d runs with %q", runs.Load(), reason)
	}); err != nil {
		t.Error(err)
	}
}
