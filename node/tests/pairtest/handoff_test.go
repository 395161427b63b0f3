package pairtest

import (
	"testing"

	"workmanager/jobs"
)

func TestPrograms_jobSubmittedAtBothNodesIsHandedOffOnce(t *testing.T) {
	runScenarios(t, []scenario{{name: "workers wait at both nodes", run: func(p *virtualPair) {
		atX, atY := p.x.startWaitingWorker("k"), p.y.startWaitingWorker("k")
		for _, n := range p.nodes() {
			n.blockResponses(feedRoute)
		}
		for _, n := range p.nodes() {
			_, err := n.tasks.Dispatcher.Submit(p.ctx, []jobs.TaskSpec{{ID: jobs.ID{1}, Action: jobs.Action{Kind: "k"}}}, jobs.AckLocal)
			p.must(err)
		}
		p.settle()
		leases := <-atX + <-atY
		p.require(leases == 1, "the job has %d leases", leases)
	}}})
}
