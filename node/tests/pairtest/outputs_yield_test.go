package pairtest

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

const outputMinimum = 20 * time.Second

func (n *virtualNode) restartWithMinimum(d time.Duration) {
	n.cfg.MinRetention = d
	n.restart()
	n.p.settle()
}

// fillShare completes jobs at x until their client is one output over its budget, and returns the oldest.
func (p *virtualPair) fillShare() *programJob {
	for range blobRoomBytes/jobs.CallerShare*3/4/maxBlobBytes + 1 {
		j := p.newJob()
		j.input = nil
		j.output = p.newBlob(maxBlobBytes)
		p.x.submitOrder(jobs.TaskSpec{ID: j.id, Owner: "ann", Action: jobs.Action{Kind: j.kind}})
		p.x.run(j)
		p.sleep(100 * time.Millisecond)
	}
	p.jobs[0].mayExpire = true
	return p.jobs[0]
}

// Guarantee: full-disks.
func TestPrograms_outputsYieldOnlyByAgreement(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	// Nothing may be deleted between begin and end. The oldest output must go afterwards.
	obstacle := func(name string, begin, end func(*virtualPair)) scenario {
		return scenario{name: name, run: func(p *virtualPair) {
			p.x.restartWithMinimum(outputMinimum)
			p.y.restartWithMinimum(outputMinimum)
			oldest := p.fillShare()
			begin(p)
			p.sleep(outputMinimum + time.Second)
			p.require(!p.x.row(oldest).Expired, "an output was deleted")
			end(p)
			p.settle()
			p.awaitYield(oldest)
		}}
	}
	minimum := func(d time.Duration) func(*virtualPair) {
		return func(p *virtualPair) { p.y.restartWithMinimum(d) }
	}
	clock := func(d time.Duration) func(*virtualPair) {
		return func(p *virtualPair) { p.y.restartWithClock(d) }
	}
	runOnNewPairs(t, []scenario{
		obstacle("the peer is down", func(p *virtualPair) { p.y.crash() }, func(p *virtualPair) { p.y.start() }),
		obstacle("a partition", (*virtualPair).partition, (*virtualPair).settle),
		obstacle("the peer has no minimum", minimum(0), minimum(outputMinimum)),
		obstacle("the peer has a longer minimum", minimum(time.Hour), minimum(outputMinimum)),
		obstacle("the peer's clock is behind", clock(-time.Minute), clock(0)),
		{name: "a slow clock has ended the jobs", run: func(p *virtualPair) {
			p.x.restartWithClock(-time.Minute)
			p.x.restartWithMinimum(outputMinimum)
			p.y.restartWithMinimum(outputMinimum)
			p.sleep(time.Second)
			oldest := p.fillShare()
			p.x.restartWithClock(0)
			p.sleep(outputMinimum / 2)
			p.require(!p.x.row(oldest).Expired, "a young output was deleted")
			p.sleep(outputMinimum / 2)
			p.awaitYield(oldest)
		}},
	})
}

// awaitYield waits until both nodes have deleted the output of j, and checks that they explain why.
func (p *virtualPair) awaitYield(j *programJob) {
	for _, n := range p.nodes() {
		p.await("the oldest output is deleted", func() bool { return n.row(j).Expired })
		_, err := readBlob(n.tasks.Blobs.Output(p.ctx, j.id))
		p.require(err != nil && strings.Contains(err.Error(), "--min-retention"), "%s gives no reason: %v", n, err)
	}
}
