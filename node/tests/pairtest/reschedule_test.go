package pairtest

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

// Guarantee: delays.
func TestPrograms_reschedule(t *testing.T) {
	t.Parallel()
	var scenarios []scenario
	for _, wait := range []struct {
		name  string
		delay func(*virtualNode) *programJob
	}{{"scheduled", (*virtualNode).submitScheduled}, {"snoozed", (*virtualNode).submitSnoozed}} {
		scenarios = append(scenarios, scenario{name: wait.name + ": a postponement survives the merge", run: func(p *virtualPair) {
			j := wait.delay(p.x)
			p.settle()
			p.partition()
			p.must(p.y.reschedule(j, time.Hour, jobs.AckLocal))
			p.settle()
			p.sleep(rescheduledDelay)
			for _, n := range p.nodes() {
				p.require(n.lease(j, "w") == "", "%s leases the job at its old time", n)
				left := time.Until(n.task(j.id).Due)
				p.require(left > 50*time.Minute, "the job waits for %v at %s", left, n)
			}
			p.must(p.x.reschedule(j, 0, jobs.AckBoth))
			p.require(p.y.task(j.id).Phase == jobs.Ready, "acknowledged as both, but not ready at %s", p.y)
			p.y.run(j)
		}}, scenario{name: wait.name + ": concurrent changes converge", run: func(p *virtualPair) {
			j := wait.delay(p.x)
			p.settle()
			p.partition()
			p.must(p.x.reschedule(j, time.Hour, jobs.AckLocal))
			p.must(p.y.reschedule(j, 2*time.Hour, jobs.AckLocal))
			p.settle()
			x, y := p.x.task(j.id).Due, p.y.task(j.id).Due
			p.require(x.Sub(y).Abs() < time.Minute, "the job is due at %v and at %v", x, y)
			p.must(p.y.reschedule(j, 0, jobs.AckBoth))
			p.y.replaceDisk()
			p.x.run(j)
		}})
	}
	runScenarios(t, append(scenarios, scenario{name: "only the peer has the job", run: func(p *virtualPair) {
		p.partition()
		j := p.x.submitScheduled()
		_, err := single(p.y.tasks.Dispatcher.Reschedule(p.ctx, j.id, time.Time{}, jobs.AckDefault))
		p.wantCode(err, jobs.CodeUnavailable)
		p.settle()
		p.must(p.y.reschedule(j, 0, jobs.AckBoth))
		p.x.run(j)
	}}))
}

// rescheduledDelay is how long the jobs of TestPrograms_reschedule wait at first.
const rescheduledDelay = 30 * time.Second

func (n *virtualNode) submitScheduled() *programJob {
	j := n.p.newJob()
	task := client.Task{Kind: j.kind, Input: client.Bytes(j.input), Delay: rescheduledDelay}
	v, err := n.client.Submit(n.p.ctx, task)
	n.p.must(err)
	j.id, j.isAccepted = v.ID, true
	return j
}

func (n *virtualNode) submitSnoozed() *programJob {
	j := n.submitNew()
	_, err := single(n.tasks.Dispatcher.Report(n.p.ctx, []jobs.TaskReport{{Ticket: n.awaitLease(j), Back: true, RetryAfter: rescheduledDelay}}))
	n.p.must(err)
	return j
}

func (n *virtualNode) reschedule(j *programJob, delay time.Duration, ack jobs.Ack) error {
	v, err := n.client.Reschedule(n.p.ctx, j.id, client.RescheduleOptions{Delay: delay, Ack: ack})
	n.p.logf("reschedule %s at %s by %v: %+v, %v", j, n, delay, v.Durability, err)
	return err
}
