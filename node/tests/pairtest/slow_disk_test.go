package pairtest

import (
	"slices"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/replica"
	"workmanager/jobs/store"
	"workmanager/node/service/status"
)

// requireSlowDisks requires that each running node warns of the disks of exactly the given nodes.
func (p *virtualPair) requireSlowDisks(slow ...*virtualNode) {
	var want []string
	for _, n := range slow {
		want = append(want, "the disk of node "+n.String()+" is slow: most commits of the last minute took over 250ms")
	}
	slices.Sort(want)

	for _, n := range p.nodes() {
		if n.stop == nil {
			continue
		}
		var got []string
		for _, problem := range status.Problems(new(jobstest.Must(n.status.Status(p.ctx))), status.DefaultThresholds) {
			if problem.Code == "slow_disk" {
				got = append(got, problem.Text)
			}
		}
		slices.Sort(got)
		p.require(slices.Equal(got, want), "%s warns of %q, want %q", n, got, want)
	}
}

// submitWithSlowDisks delays each commit of the given nodes, while x gets a job every two seconds.
func (p *virtualPair) submitWithSlowDisks(slow ...*virtualNode) {
	for _, n := range slow {
		n.fuse.delay.Store(int64(300 * time.Millisecond))
		defer n.fuse.delay.Store(0)
	}
	for range 8 {
		p.x.submitHashJobs(1, 5)
		p.sleep(2 * time.Second)
	}
}

// Guarantee: hung-nodes.
func TestProblems_bothNodesNameASlowDisk(t *testing.T) {
	t.Parallel()
	runScenarios(t, []scenario{
		{name: "at the standby, until a minute has passed", run: func(p *virtualPair) {
			p.sleep(time.Minute)
			p.submitWithSlowDisks(p.y)
			p.requireSlowDisks(p.y)

			p.sleep(time.Minute)
			p.requireSlowDisks()
		}},
		{name: "at both nodes, until one is down", run: func(p *virtualPair) {
			p.sleep(time.Minute)
			p.submitWithSlowDisks(p.x, p.y)
			p.requireSlowDisks(p.x, p.y)

			p.y.crash()
			p.sleep(15 * time.Second)
			p.requireSlowDisks(p.x)
			p.y.start()
		}},
		{name: "not for long transactions on a healthy disk", run: func(p *virtualPair) {
			p.sleep(time.Minute)
			for range 8 {
				p.must(p.y.store.Leases.SaveStarts(p.ctx, "k", func() store.SavedStarts { // the writer calls it
					time.Sleep(500 * time.Millisecond)
					return store.SavedStarts{At: time.Now(), Starts: make([]replica.Starts, 1)}
				}))
			}
			p.sleep(2 * time.Second)
			p.requireSlowDisks()
		}},
	})
}
