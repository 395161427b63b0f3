package pairtest

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/mutant"
	"workmanager/jobs/replica"
)

// scenario is a situation that random steps rarely reach. It starts on a settled pair.
type scenario struct {
	name string
	run  func(*virtualPair)
	// mutants are the replication rules (see mutant.Broken) without which the scenario must fail.
	mutants []string
}

// runScenarios runs the scenarios one after the other on one pair. The soak repeats that
// with the roles of the nodes swapped.
func runScenarios(t *testing.T, scenarios []scenario) {
	for seed := 1; seed <= tier.Repeats(1, 2); seed++ {
		if err := runVirtualPair(t, seed, func(p *virtualPair) {
			for _, s := range scenarios {
				p.trace = []string{s.name}
				s.run(p)
				p.settle()
			}
		}); err != nil {
			t.Error(err)
		}
	}
}

func TestPrograms_blobRules(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runScenarios(t, blobScenarios)
}

var blobScenarios = []scenario{
	{"an upload outlives the last job that names its blob", func(p *virtualPair) {
		first, second := p.x.submitNew(), p.newJob()
		second.input = first.input
		upload, err := p.x.tasks.Blobs.Receive(p.ctx, bytes.NewReader(second.input))
		p.must(err)
		p.must(p.x.cancel(first))
		p.must(p.x.submitUpload(second, upload))
		p.checkFiles()
	}, []string{mutant.RuleHoldThenLook}},

	{"a crash before the commit keeps the input", func(p *virtualPair) {
		j := p.x.submitNew()
		p.x.fuse.Store(beforeNextCommit)
		p.require(p.x.purge(j) != nil, "the purge was committed despite the crash")
		p.x.crash()
		_, err := os.Stat(p.x.blobPath(j.input))
		p.require(err == nil, "%s has lost the input of an open job", p.x)
		p.x.start()
	}, []string{mutant.RuleRowThenUnlink}},

	{"a refused output leaves no file", func(p *virtualPair) {
		j := p.x.submitNew()
		ticket := p.x.awaitLease(j)
		p.must(p.x.cancel(j))
		p.require(jobs.CodeOf(p.x.complete(j, ticket)) == jobs.CodeLeaseEnded, "a cancelled job took an output")
		p.checkFiles()
	}, []string{mutant.RuleUnlinkAtEnd}},

	{"a job is not on both nodes before its input", func(p *virtualPair) {
		p.x.blockRequests(blobRoute)
		j := p.x.submitNew()
		p.checkFiles()
		p.require(!j.isOnBoth && !p.x.view(j).Durability.Both, "%s is shown as on both nodes", j)
		p.require(p.y.lease(j, "w") == "", "%s leased a parked job", p.y)
		p.must(p.x.cancel(j))
		p.require(p.y.row(j).Rank == jobs.Cancelled, "the cancellation did not replace the parked version")
	}, []string{mutant.RuleContentFirst, mutant.RuleLastOneCounts, mutant.RuleEffectIsTold, mutant.RuleOnlyEffectsAreTold, mutant.RuleParkedIsNotBoth}},

	{"a parked version survives a restart", func(p *virtualPair) {
		p.x.blockRequests(blobRoute)
		j := p.x.submitNew()
		p.require(p.y.store.Replica.Parked(j.id), "%s has not parked %s", p.y, j)
		p.x.blockRequests(feedRoute) // so that only the database of y can supply the version
		p.y.restart()
		p.require(p.y.store.Replica.Parked(j.id), "%s forgot the parked version of %s", p.y, j)
	}, []string{mutant.RuleParkedIsDurable}},

	{"a start deletes stray files and fetches missing ones", func(p *virtualPair) {
		j, stray := p.x.submitNew(), p.newBlob(largeBlob)
		p.y.crash()
		p.must(os.Remove(p.y.blobPath(j.input)))
		p.must(os.MkdirAll(filepath.Dir(p.y.blobPath(stray)), 0o700))
		p.must(os.WriteFile(p.y.blobPath(stray), stray, 0o600))
		p.y.start()
		p.checkFiles()
	}, []string{mutant.RuleCompareAtStart, mutant.RuleSweepAtStart}},

	{"a node that lost a file reads the feed again", func(p *virtualPair) {
		j, twin := p.x.submitNew(), p.newJob()
		twin.input = j.input // so that x keeps the input after j has completed
		p.must(p.x.submit(twin))
		p.x.blockRequests(blobRoute)
		p.x.run(j)
		p.y.crash()
		p.must(os.Remove(p.y.blobPath(j.input)))
		p.y.start()
		p.x.unblock()
		p.sleep(noticeTime) // not a minute, after which the first comparison repairs the row
		p.require(p.y.row(j).Rank == jobs.Completed, "%s has forgotten that %s is completed", p.y, j)
	}, []string{mutant.RuleReadAnew}},

	{"a parked output keeps the input, and a purge drops both", func(p *virtualPair) {
		j := p.x.submitNew()
		p.x.blockRequests(blobRoute)
		p.x.run(j)
		p.checkFiles()
		p.x.blockResponses(feedRoute) // or the answer of x would drop the parked version
		p.must(p.y.purge(j))
		p.require(!p.y.store.Replica.Parked(j.id), "a purged job is still parked")
		p.checkFiles()
	}, []string{mutant.RuleParkedFreesNone, mutant.RuleLookAgain, mutant.RuleUnlinkThenConfirm}},

	{"late rows and wrong bytes leave a parked version alone", func(p *virtualPair) {
		j := p.x.submitNew()
		stale, err := p.x.store.Version(p.ctx, j.id)
		p.must(err)
		p.sleep(time.Second)
		p.x.blockRequests(blobRoute)
		p.x.run(j)
		p.require(!p.y.row(j).Key().Before(p.x.row(j).Key()), "retention would drop the row before its parked version")

		_, _, err = p.y.store.Replica.ReceiveCopies(p.ctx, p.x.store.Boot(), []jobs.Row{*stale})
		p.must(err)
		p.require(p.y.store.Replica.ParkedResult(j.id), "a copy by gossip replaced the parked version")
		_, err = p.y.store.Replica.Receive(p.ctx, jobs.Chunk{Peer: p.x.cfg.Name, Boot: p.x.store.Boot(), Rows: []jobs.Row{*stale}})
		p.must(err)
		p.require(p.y.store.Replica.ParkedResult(j.id), "a late chunk replaced the parked version")

		want := replica.Want{ID: j.id, Sum: blobSum(j.output), Size: largeBlob}
		_, err = p.y.store.Replica.Got(p.ctx, want, replica.Offer{Body: io.NopCloser(bytes.NewReader(p.newBlob(largeBlob)))})
		p.require(errors.Is(err, blobstore.ErrDamaged), "wrong bytes were not refused: %v", err)
	}, []string{mutant.RuleDroppedTogether, mutant.RuleCopyParksNothing, mutant.RuleLateParksNothing, mutant.RuleCheckFetched}},

	{"a purge keeps the blob of another job", func(p *virtualPair) {
		j, twin := p.x.submitNew(), p.newJob()
		twin.input = j.input
		p.must(p.y.submit(twin))
		p.must(p.x.purge(j))
		p.checkFiles()
	}, []string{mutant.RuleSharedStays}},

	{"a blob that arrives after a purge is dropped", func(p *virtualPair) {
		p.x.blockResponses(blobRoute)
		p.must(p.x.purge(p.x.submitNew()))
	}, []string{mutant.RuleOnlyWanted}},

	{"a job that ends while its input is requested is not lost", func(p *virtualPair) {
		p.x.blockRequests(blobRoute)
		j := p.x.submitNew()
		p.x.blockResponses(feedRoute)
		p.x.run(j)
		p.x.unblockRequests(blobRoute)
		p.require(!p.y.row(j).Missing, "%s shows a completed job as lost", p.y)
	}, []string{mutant.RuleRowInAnswer}},

	{"a late answer does not give up a newer version", func(p *virtualPair) {
		p.x.blockRequests(blobRoute)
		j := p.x.submitNew()
		p.must(os.Remove(p.x.blobPath(j.input)))
		p.x.blockResponses(blobRoute)
		p.x.unblockRequests(blobRoute) // x answers that it has neither the blob nor the row
		p.await("the job is lost", func() bool { return p.y.row(j).Missing })
		p.must(p.x.submit(j))
	}, []string{mutant.RuleLateAnswer}},

	{"a job whose input is lost fails, and the same submit opens it", func(p *virtualPair) {
		p.x.blockRequests(blobRoute)
		j := p.x.submitNew()
		p.x.replaceDisk()
		p.settle()
		p.require(p.x.view(j).Missing, "%s is not shown as lost", j)
		p.must(p.x.submit(j))
	}, []string{mutant.RuleGiveUp, mutant.RuleMissingIsKnown}},

	{"an expired output needs no file", func(p *virtualPair) {
		j := p.x.submitNew()
		p.x.blockRequests(blobRoute)
		p.x.run(j)
		p.must(p.x.dropOutput(j))
	}, []string{mutant.RuleExpiredNamesNone}},

	{"a new disk is not whole without the blobs", func(p *virtualPair) {
		for _, old := range p.jobs { // j has to be the oldest parked job
			if p.x.row(old).Kind != "" {
				p.must(p.x.purge(old))
			}
		}
		j := p.x.submitNew()
		p.x.blockRequests(blobRoute)
		p.y.replaceDisk()
		p.await("y has read the feed", func() bool { return p.y.store.Replica.Parked(j.id) && p.x.pair.Unsynced() == "" })
		p.require(!p.y.pair.HasCaughtUp(), "%s is whole without an input", p.y)
		p.x.run(j)
		p.require(!p.y.pair.HasCaughtUp(), "%s is whole with neither input nor output", p.y)
	}, []string{mutant.RuleWholeWithContents, mutant.RuleParkedSince}},

	{"a results cursor does not pass a parked result", func(p *virtualPair) {
		j := p.x.submitNew()
		p.x.blockRequests(blobRoute)
		p.x.run(j)
		atY, err := p.y.queue.Results(p.ctx, jobs.ResultsQuery{Kind: j.kind, Limit: 10})
		p.must(err)
		atX, err := p.x.queue.Results(p.ctx, jobs.ResultsQuery{Kind: j.kind, Limit: 10, After: atY.Cursor})
		p.must(err)
		p.require(hasResult(slices.Concat(atY.Results, atX.Results), j.id), "a client that changes nodes misses the result")
	}, []string{mutant.RuleResultsWait}},

	{"a damaged output is not served, and is fetched again", func(p *virtualPair) {
		j := p.x.submitNew()
		p.x.run(j)
		p.must(os.WriteFile(p.x.blobPath(j.output), p.newBlob(len(j.output)), 0o600))
		p.must(os.Chtimes(p.x.blobPath(j.output), time.Time{}, time.Unix(1, 0))) // file times are coarse
		p.checkOutput(j)
	}, []string{mutant.RuleCheckOffered}},
}
