package pairtest

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/node/service/status"
)

// advice returns the remedies that status and doctor give at n.
func (n *virtualNode) advice() string {
	st := jobstest.Must(n.status.Status(n.p.ctx))
	var lines []string
	for _, problem := range status.Problems(&st, status.DefaultThresholds) {
		lines = append(lines, problem.Code+": "+problem.Advice)
	}
	return strings.Join(lines, "\n")
}

// Guarantee: hung-nodes.
func TestProblems_adviceFitsWhyANodeCannotStore(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name      string
		begin     func(*virtualNode) (end func())
		lacksRoom bool
	}{
		{name: "full disk", lacksRoom: true, begin: func(n *virtualNode) func() {
			n.setShort(true)
			return func() { n.setShort(false) }
		}},
		{name: "moved database", begin: func(n *virtualNode) func() {
			moveBack := jobstest.Must(moveDatabase(n.cfg.DataDir))
			return func() { n.p.must(moveBack()) }
		}},
		{name: "stalled disk", begin: func(n *virtualNode) func() {
			resume, done := make(chan struct{}), make(chan error, 1)
			go func() {
				done <- n.store.Leases.SaveStarts(n.p.ctx, "k", func() store.SavedStarts { // the writer calls it
					<-resume
					return store.SavedStarts{}
				})
			}()
			return func() {
				close(resume)
				n.p.must(<-done)
			}
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			jobstest.Check(t, runVirtualPair(t, 1, func(p *virtualPair) {
				defer p.startGossip()()
				p.sleep(5 * time.Second) // the nodes report their free space
				defer tc.begin(p.x)()
				p.sleep(time.Second)
				p.must(p.y.submitBacklog(1))
				p.sleep(30 * time.Second)

				for _, n := range p.nodes() {
					advice := n.advice()
					namesRoom := strings.Contains(advice, "enlarge") || strings.Contains(advice, "free disk space")
					blamesNetwork := strings.Contains(advice, "gossip")
					if advice == "" || namesRoom != tc.lacksRoom || blamesNetwork {
						t.Errorf("wrong advice at %s:\n%s", n, advice)
					}
				}
			}))
		})
	}
}
