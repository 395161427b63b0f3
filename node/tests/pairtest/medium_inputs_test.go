package pairtest

import (
	"bytes"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
)

// submitMedium submits a new job with a medium input.
func (n *virtualNode) submitMedium() *programJob {
	j := n.p.newJob()
	j.input = n.p.newBlob(mediumBlob)
	n.p.must(n.submit(j))
	return j
}

// requireInput checks that n has the input of j itself, and whether that is a file.
func (n *virtualNode) requireInput(j *programJob, wantFile bool) {
	got, err := readBlob(n.store.Blobs.Input(n.p.ctx, n.row(j)))
	n.p.require(err == nil && bytes.Equal(got, j.input), "%s lacks the input of %s: %v", n, j, err)

	_, err = n.store.Blobs.Files().Size(blobSum(j.input))
	n.p.require((err == nil) == wantFile, "the input of %s is a file at %s: got %v, want %v", j, n, err == nil, wantFile)
}

// Guarantee: lost-disks.
func TestMediumInputs_reachThePeer(t *testing.T) {
	t.Parallel()
	runOnNewPairs(t, []scenario{
		{name: "with the row", run: func(p *virtualPair) {
			p.x.blockRequests(blobRoute)
			j := p.x.submitMedium()
			p.require(j.isOnBoth, "the submit waits for a fetch")
			p.y.requireInput(j, false)
		}},
		{name: "in a refill, within the limit and beyond it", run: func(p *virtualPair) {
			const inline = blobRoomBytes / 16 / mediumBlob
			for range inline + 2 {
				p.x.submitMedium()
			}
			for _, n := range []*virtualNode{p.y, p.x} {
				n.replaceDisk()
				p.settle()
				for i, j := range p.jobs {
					n.requireInput(j, i >= inline)
				}
			}
		}},
	})
}

// Guarantee: full-disks.
func TestMediumInputs_backlogWithinItsShareDeletesNoResultOfAnotherClient(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	err := runUnstartedPair(t, 1, func(p *virtualPair) {
		b := newBacklog(p, mediumToRows, 1)
		b.x.cfg.MinRetention = time.Minute
		b.start()

		b.owner = "ann"
		b.must(b.submit(1, b.input))
		b.startWorkers()
		b.awaitDrained()

		b.x.crash()
		b.x.disk = nil
		b.x.diskBytes.Store(24 * mib) // a share has 3 MiB, and the history yields at 4.8 MiB
		b.x.start()

		for _, owner := range []string{"bob", "carol", "dave"} {
			for range 90 {
				_, err := b.submitAs(owner, "unserved", mediumBlob)
				b.must(err)
			}
		}
		b.sleep(2 * time.Minute)

		row := b.x.rowOf(b.accepted[0])
		b.require(row.Rank == jobs.Completed && !row.Expired, "got %+v, want the result kept", row)
	})
	if err != nil {
		t.Error(err)
	}
}

// A purge stalls a pair for as long as the peer reads its database.
func TestMediumInputs_deepBacklogDoesNotLengthenAPurge(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	runCountingScans(t, func(p *virtualPair, atX, atY *scanCounter) {
		purge := func() {
			_, err := single(p.x.queue.Cancel(p.ctx, p.x.submitMarked("gone", "secret", 1, smallBlob), true, jobs.AckBoth))
			p.must(err)
		}
		purge()
		before := atX.pages.Load()

		p.x.submitMarked("kept", "public", blobRoomBytes*3/4/mediumBlob, mediumBlob)
		purge()

		const most = blobRoomBytes * 3 / 4 / blockBytes / 2 // half of the inputs
		for _, scans := range []*scanCounter{atX, atY} {
			more := scans.pages.Load() - before
			p.require(more > 0 && more <= most, "a purge reads %d more pages beside the backlog, want at most %d", more, most)
		}
	})
}
