package pairtest

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
)

const shortRetention = 2 * time.Second

// Guarantee: lost-disks.
func TestPrograms_restore(t *testing.T) {
	tier.Long(t)
	runScenarios(t, restoreScenarios)
}

// pairBackup is a backup of one node, and the rows in it.
type pairBackup struct {
	of   *virtualNode
	file string
	rows map[*programJob]jobs.Job
}

func (n *virtualNode) backUp() *pairBackup {
	n.p.logf("back up %s", n)
	dir, err := os.MkdirTemp(filepath.Dir(n.cfg.DataDir), "backup")
	n.p.must(err)
	b := &pairBackup{of: n, file: filepath.Join(dir, "backup"), rows: map[*programJob]jobs.Job{}}
	_, _, err = node.BackupAndRotate(n.p.ctx, n.cfg.DataDir, b.file, node.Rotation{}, time.Now())
	n.p.must(err)
	for _, j := range n.p.jobs {
		b.rows[j] = n.row(j)
	}
	return b
}

// restore starts the node on the backup. Its retention is short, so that its old rows are soon due
// for a refresh. The floor stays, because the peer's longer retention applies to both nodes.
func (b *pairBackup) restore() {
	b.restoreFiles()
	b.of.restartWith(shortRetention)
}

// restoreFiles stops the node, and replaces its data directory with the backup.
func (b *pairBackup) restoreFiles() {
	n := b.of
	n.crash()
	n.p.logf("restore %s", n)
	n.p.must(os.RemoveAll(n.cfg.DataDir))
	_, err := node.Restore(n.p.ctx, b.file, n.cfg.DataDir)
	n.p.must(err)
}

func (n *virtualNode) restartWith(retention time.Duration) {
	n.cfg.Retention = retention
	n.restart()
}

// outliveRetention lets both nodes delete all jobs that have ended, and takes them out of the model.
func (p *virtualPair) outliveRetention() {
	p.settle()
	p.logf("outlive the retention")
	now := time.Now()
	for _, n := range p.nodes() {
		n.restartWith(shortRetention)
	}
	p.await("the floor has passed all jobs", func() bool {
		x, _ := p.x.store.Floor()
		y, _ := p.y.store.Floor()
		return x.After(now) && y.After(now)
	})
	for _, n := range p.nodes() {
		n.restartWith(node.Default().Retention)
	}
	p.awaitRejoin(func() {})
	for _, j := range p.jobs {
		if p.x.row(j).Kind == "" {
			j.isAccepted, j.isOnBoth, j.hasOutput, j.outputOnBoth = false, false, false, false
			j.mayFail = true // after a restore
		}
	}
}

// awaitRejoin is settle for nodes that may have rows to delete. It calls check until they are in sync.
func (p *virtualPair) awaitRejoin(check func()) {
	p.x.unblock()
	p.y.unblock()
	p.await("both nodes are in sync", func() bool {
		check()
		return p.x.isInSync() && p.y.isInSync()
	})
	for _, n := range p.nodes() {
		p.must(n.queue.Expire(p.ctx))
	}
	p.settle()
}

// restoreFaults are what may happen to a node right after its restore.
var restoreFaults = []func(n *virtualNode){
	func(*virtualNode) {},
	func(n *virtualNode) { // the peer is down
		n.peer.crash()
		n.restart()
		n.p.sleep(2 * shortRetention)
		n.peer.start()
	},
	func(n *virtualNode) { // the peer reads first
		n.peer.blockRequests(feedRoute)
		n.p.sleep(time.Second)
	},
	func(n *virtualNode) { // the restored node reads first
		n.blockRequests(feedRoute)
		n.p.sleep(time.Second)
	},
	func(n *virtualNode) { // it is killed in one of its first commits
		n.fuse.Store(1 + n.p.rng.Int64N(6))
		n.p.sleep(time.Second)
		n.restart()
	},
}

// restoreAndCheck restores one node of a healthy pair. The open jobs of the backup that retention has
// deleted since must fail without a lease, and no other job may. It returns the failed jobs.
func (b *pairBackup) restoreAndCheck(fault func(*virtualNode)) (obsolete []*programJob) {
	n, p := b.of, b.of.p
	p.settle()
	floor, _ := n.peer.store.Floor()
	var kept []*programJob
	for _, j := range p.jobs {
		switch was, now := b.rows[j], n.peer.row(j); {
		case isOpen(now):
			kept = append(kept, j)
		case now.Kind == "" && isOpen(was) && was.Key().Before(floor):
			obsolete = append(obsolete, j)
		}
	}
	began := time.Now()
	p.partition()
	b.restore()
	fresh := p.newJob()
	_ = n.submit(fresh) // refused if the backup predates the first program job
	n.unblock()
	n.peer.unblock()
	fault(n)
	p.awaitRejoin(func() {
		for _, j := range obsolete {
			p.require(n.peer.lease(j, "w") == "", "%s leased %s, which had ended", n.peer, j)
			p.require(!n.pair.Connected() || n.lease(j, "w") == "", "%s leased %s, which had ended", n, j)
		}
	})
	for _, j := range obsolete {
		row := n.peer.row(j)
		p.require(hasFailedAsObsolete(row) && !row.Key().Before(began), "%s had ended, and is now %s (%q) since %s", j, row.Rank, row.Err, row.Key())
	}
	for _, j := range append(kept, fresh) {
		p.require(!hasFailedAsObsolete(n.row(j)), "the restore has failed %s, which was open", j)
	}
	n.restartWith(node.Default().Retention)
	p.settle()
	return obsolete
}

func hasFailedAsObsolete(row jobs.Job) bool {
	return row.Rank == jobs.Failed && strings.HasPrefix(row.Err, jobs.ObsoleteReason)
}

// backUpOrRestore takes a backup, or restores one of any age.
func (w *randomWalk) backUpOrRestore(n *virtualNode) {
	if len(w.backups) == 0 || w.rng.IntN(3) == 0 {
		w.backups = append(w.backups, n.backUp())
		return
	}
	if w.rng.IntN(3) > 0 {
		w.outliveRetention()
	}
	pick(w.rng, w.backups...).restoreAndCheck(pick(w.rng, restoreFaults...))
	for _, n := range w.nodes() { // the peer gets back the jobs that it had deleted
		w.ticketWalk.forgetRefusals(n)
	}
}

var restoreScenarios = []scenario{
	{name: "jobs that ended after an old backup fail, and can be retried", run: func(p *virtualPair) {
		completed, cancelled, purged, leased, open := p.x.submitNew(), p.y.submitNew(), p.x.submitNew(), p.y.submitNew(), p.y.submitNew()
		ticket := p.y.awaitLease(leased)
		p.settle()
		b := p.x.backUp()
		p.must(p.y.complete(leased, ticket))
		p.y.run(completed)
		p.must(p.y.cancel(cancelled))
		p.must(p.y.purge(purged))
		for _, fault := range restoreFaults {
			p.outliveRetention()
			obsolete := b.restoreAndCheck(fault)
			p.require(len(obsolete) == 4 && isOpen(p.x.row(open)), "%v have failed", obsolete)
		}
		for i, j := range []*programJob{completed, cancelled, purged, leased} {
			n := p.nodes()[i%2]
			p.must(n.retry(j))
			n.run(j)
		}
	}},

	{name: "a version that was parked in an old backup fails", run: func(p *virtualPair) {
		p.y.blockRequests(blobRoute)
		gone, sameInput := p.y.submitNew(), p.newJob()
		shared := p.newJob()
		shared.input = sameInput.input
		p.must(p.y.submit(shared))
		p.must(p.y.submit(sameInput))
		b := p.x.backUp()
		p.require(p.x.store.Replica.Parked(gone.id), "%s is not parked", gone)
		p.settle()
		p.y.run(gone)
		p.y.run(shared)
		p.outliveRetention()
		b.restoreAndCheck(restoreFaults[0])
		p.await("the parked jobs fail", func() bool { return hasFailedAsObsolete(p.y.row(gone)) && hasFailedAsObsolete(p.y.row(shared)) })
	}},

	{name: "an old backup keeps its open jobs if the peer has lost its disk too", run: func(p *virtualPair) {
		j := p.x.submitNew()
		p.settle()
		backups := []*pairBackup{p.x.backUp(), p.y.backUp()}
		for _, startPeer := range []func(){backups[1].restore, p.y.replaceDisk} {
			p.x.run(j)
			p.outliveRetention()
			p.x.crash()
			startPeer()
			backups[0].restore()
			p.settle()
			p.require(!slices.ContainsFunc(p.nodes(), func(n *virtualNode) bool { return !isOpen(n.row(j)) }), "%s is not open", j)
		}
		for _, n := range p.nodes() {
			n.restartWith(node.Default().Retention)
		}
	}},
}
