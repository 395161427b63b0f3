package pairtest

import (
	"bytes"
	"strings"
	"testing"

	"workmanager/jobs"
)

func TestPrograms_inputKeptAtOneNode(t *testing.T) {
	runScenarios(t, []scenario{{"either node serves the input until the purge", func(p *virtualPair) {
		p.x.cfg.KeepInputs = true
		p.x.restart()
		p.settle()
		for _, runsAt := range p.nodes() {
			for _, output := range [][]byte{nil, p.newBlob(largeBlob)} {
				j := p.newJob()
				j.input = p.newBlob(100)
				j.output = output
				p.must(p.x.submit(j))
				runsAt.run(j)
				p.settle()
				p.checkKeptInput(j)

				p.must(p.y.purge(j))
				p.settle()
				_, err := readBlob(p.x.tasks.Blobs.Input(p.ctx, j.id))
				p.wantCode(err, jobs.CodeNotCompleted)
			}
		}
	}, nil}, {"the error names the peer that may have the input", func(p *virtualPair) {
		p.x.cfg.KeepInputs = true
		p.x.restart()
		p.settle()
		j := p.newJob()
		j.input = p.newBlob(100)
		p.must(p.x.submit(j))
		p.x.run(j)
		p.settle()
		p.x.crash()
		_, err := readBlob(p.y.tasks.Blobs.Input(p.ctx, j.id))
		p.wantCode(err, jobs.CodeNotCompleted)
		p.require(strings.Contains(err.Error(), "the peer is unreachable and may have"), "unexpected error: %v", err)
		p.x.start()
		p.settle()
		p.checkKeptInput(j)
	}, nil}})
}

// checkKeptInput checks that both nodes serve the input of j, and that only x stores it.
func (p *virtualPair) checkKeptInput(j *programJob) {
	for _, n := range p.nodes() {
		got, err := readBlob(n.tasks.Blobs.Input(p.ctx, j.id))
		p.require(err == nil && bytes.Equal(got, j.input), "%s does not serve the input of %s: %v", n, j, err)

		_, err = readBlob(n.store.Blobs.Input(p.ctx, n.row(j)))
		p.require((err == nil) == (n == p.x), "reading the input of %s from the store of %s: %v", j, n, err)

		_, details, err := n.client.Details(p.ctx, j.id)
		p.must(err)
		p.require((details.Input.KeptUntil != nil) == (n == p.x), "%s describes the input of %s as %+v", n, j, details.Input)
	}
}
