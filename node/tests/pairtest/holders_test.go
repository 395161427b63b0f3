package pairtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/registry"
	"workmanager/jobs/rights/rightstest"
	"workmanager/web/api"
)

// Guarantee: leases.
func TestPrograms_eitherHolderOfOneAttemptDeliversItsOutput(t *testing.T) {
	t.Parallel()
	if err := runVirtualPair(t, 1, func(p *virtualPair) {
		program := registry.Program{ID: jobs.ID{0xff}, Name: "k", Version: "1", Command: []string{"cat"}}
		registration, err := program.TaskSpec(nil)
		p.must(err)
		_, err = single(p.x.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{registration}, jobs.AckDefault))
		p.must(err)

		leases := p.leaseAtBothNodes(9)
		for _, holder := range p.nodes() {
			for _, receiver := range p.nodes() {
				for _, otherSnoozes := range []bool{false, true} {
					p.logf("the worker of %s delivers at %s; the other snoozes: %v", holder, receiver, otherSnoozes)
					tickets := leases[0]
					leases = leases[1:]
					if otherSnoozes {
						snooze := jobs.TaskReport{Ticket: tickets[holder.peer], Back: true, RetryAfter: time.Hour}
						p.must(holder.peer.reportAs(workerAt(holder.peer), snooze))
						p.sleep(heartbeats)
					}

					p.require(receiver.deliverAs("stranger", tickets[holder]) != nil, "a worker without the lease delivers")
					p.must(receiver.deliverAs(workerAt(holder), tickets[holder]))
				}
			}
		}

		for _, n := range p.nodes() {
			p.must(n.tasks.Workers.OrderQuarantine(p.ctx, api.QuarantineAdd, workerAt(n), "", ""))
			p.require(n.deliverAs(workerAt(n), leases[0][n]) != nil, "a quarantined worker delivers")
		}
	}); err != nil {
		t.Error(err)
	}
}

func workerAt(n *virtualNode) string { return fmt.Sprint("worker-", n) }

// leaseAtBothNodes has a worker at each node lease the first attempt of new jobs, and returns each job's tickets.
func (p *virtualPair) leaseAtBothNodes(count int) (leases []map[*virtualNode]string) {
	for i := range count {
		_, err := single(p.x.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{{ID: jobs.ID{1, byte(i)}, Action: jobs.Action{Kind: "k"}}}, jobs.AckDefault))
		p.must(err)
		leases = append(leases, map[*virtualNode]string{})
	}

	p.partition()
	p.sleep(3 * time.Second)
	for _, n := range p.nodes() {
		query := jobs.LeaseQuery{Worker: workerAt(n), TTL: time.Minute, Wait: time.Second, Max: count}
		got, err := n.tasks.Dispatcher.LeaseMany(rightstest.WithFleetWorker(p.ctx, workerAt(n)), query)
		p.require(len(got) == count, "got %d leases and %v, want %d", len(got), err, count)
		for _, l := range got {
			leases[l.Job.ID[1]][n] = l.Ticket
		}
	}
	p.settle()
	return leases
}

func (n *virtualNode) deliverAs(worker, ticket string) error {
	output, err := n.tasks.Blobs.Receive(n.p.ctx, strings.NewReader(worker))
	n.p.must(err)
	defer output.Release()
	return n.reportAs(worker, jobs.TaskReport{Ticket: ticket, Output: output})
}

func (n *virtualNode) reportAs(worker string, r jobs.TaskReport) error {
	_, err := single(n.tasks.Dispatcher.Report(rightstest.WithFleetWorker(n.p.ctx, worker), []jobs.TaskReport{r}))
	return err
}
