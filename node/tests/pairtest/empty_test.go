package pairtest

import (
	"testing"

	"workmanager/jobs"
)

// An empty stderr is stored as an empty BLOB, and so is the action beside it. SQLite's driver has returned such a
// value both as nil and as an empty slice, and scans it in another way with each release of Go.
func TestPrograms_emptyInputOutputAndStderrSurviveARestartAndACopy(t *testing.T) {
	t.Parallel()
	runScenarios(t, []scenario{{"the job is released with an empty stderr", func(p *virtualPair) {
		j := p.newJob()
		j.input, j.output = nil, nil
		p.must(p.x.submit(j))

		for _, stderr := range []string{"replaced", ""} {
			release := jobs.TaskReport{Ticket: p.x.awaitLease(j), Back: true, Stderr: []byte(stderr)}
			_, err := single(p.x.tasks.Dispatcher.Report(p.ctx, []jobs.TaskReport{release}))
			p.must(err)
		}
		p.x.restart()
		p.settle()
		p.y.replaceDisk()
		p.settle()

		p.y.run(j)
		p.settle()
		p.checkOutput(j)
		for _, n := range p.nodes() {
			stderr, err := readBlob(n.store.Blobs.Stderr(p.ctx, n.row(j)))
			p.require(err == nil && len(stderr) == 0, "%s has the stderr %q, %v; want none", n, stderr, err)
		}
		x, y := p.x.row(j), p.y.row(j)
		p.require(x.Hash() == y.Hash(), "the rows differ: %+v and %+v", x, y)
	}, nil}})
}
