package pairtest

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/web/api"
)

// scanCounter is a log that counts the scans which follow a purge.
type scanCounter struct {
	atomic.Int64
	pages atomic.Int64 // of the last scan
}

func (c *scanCounter) Write(line []byte) (int, error) {
	if _, pages, ok := bytes.Cut(line, []byte(`"erased purged jobs from unused space" pages=`)); ok {
		c.Add(1)
		c.pages.Store(jobstest.Must(strconv.ParseInt(string(bytes.TrimSpace(pages)), 10, 64)))
	}
	return len(line), nil
}

// runCountingScans is runVirtualPair with a count of each node's scans.
func runCountingScans(t *testing.T, scenario func(p *virtualPair, atX, atY *scanCounter)) {
	err := runUnstartedPair(t, 1, func(p *virtualPair) {
		var scans [2]scanCounter
		for i, n := range p.nodes() {
			n.log = slog.New(slog.NewTextHandler(&scans[i], &slog.HandlerOptions{Level: slog.LevelDebug}))
			n.replaceDisk()
		}
		p.settle()
		scenario(p, &scans[0], &scans[1])
	})
	if err != nil {
		t.Error(err)
	}
}

// submitMarked submits jobs whose distinct inputs repeat marker for at least size bytes.
func (n *virtualNode) submitMarked(kind, marker string, count, size int) (ids []jobs.ID) {
	batch := make([]jobs.TaskSpec, count)
	for i := range batch {
		text := fmt.Append(nil, marker, i, " ")
		input, err := n.tasks.Blobs.Receive(n.p.ctx, bytes.NewReader(bytes.Repeat(text, 1+size/len(text))))
		n.p.must(err)
		defer input.Release()

		id, err := jobs.NewID(time.Now(), rand.Reader)
		n.p.must(err)
		batch[i] = jobs.TaskSpec{ID: id, Action: jobs.Action{Kind: kind}, Input: input}
		ids = append(ids, id)
	}

	out, err := n.tasks.Dispatcher.Submit(n.p.ctx, batch, jobs.AckBoth)
	n.p.must(err)
	for _, o := range out {
		n.p.must(o.Err)
	}
	return ids
}

// hasBytes reports whether any file of the node contains text.
func (n *virtualNode) hasBytes(text string) (found bool) {
	n.p.must(filepath.WalkDir(n.cfg.DataDir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		found = found || bytes.Contains(data, []byte(text))
		return err
	}))
	return found
}

func TestPurge_inBulkScansOnceAtEachNodeAndErasesAll(t *testing.T) {
	runCountingScans(t, func(p *virtualPair, atX, atY *scanCounter) {
		const count = 1100 // three pages of an action
		p.x.submitMarked("gone", "secret", count-3, smallBlob)
		p.x.submitMarked("gone", "secret", 3, mediumBlob)
		p.x.submitMarked("kept", "public", 3, mediumBlob)

		a, err := p.x.client.Act(p.ctx, api.ActionRequest{Do: api.DoPurge, Filter: &api.JobFilter{Kind: "gone"}}, nil)
		p.must(err)
		p.require(a.Changed == count, "purged %d jobs, want %d", a.Changed, count)

		p.require(atX.Load() == 1 && atY.Load() == 1, "got %d scans and %d at the peer, want one each", atX.Load(), atY.Load())
		for _, n := range p.nodes() {
			p.require(!n.hasBytes("secret"), "%s still has a purged input", n)
			p.require(n.hasBytes("public"), "%s lacks the other inputs", n)
		}
	})
}

func TestPurge_besideABulkPurgeErasesAtBothNodes(t *testing.T) {
	for _, isRepeat := range []bool{false, true} {
		runCountingScans(t, func(p *virtualPair, _, _ *scanCounter) {
			ids := p.x.submitMarked("gone", "secret", 2, smallBlob)

			// This is a bulk purge between two pages.
			page := ids[:1]
			if isRepeat {
				page = ids
			}
			_, err := single(p.x.queue.Cancel(store.DeferScrub(p.ctx), page, true, jobs.AckBoth))
			p.must(err)

			_, err = single(p.x.queue.Cancel(p.ctx, ids[1:], true, jobs.AckBoth))
			p.must(err)
			for _, n := range p.nodes() {
				p.require(!n.hasBytes("secret"), "%s still has a purged input; the purge was a repeat: %v", n, isRepeat)
			}
		})
	}
}

func TestPurge_thatWasDeferredIsErasedIfItsNodeCrashes(t *testing.T) {
	runCountingScans(t, func(p *virtualPair, _, _ *scanCounter) {
		ids := p.x.submitMarked("gone", "secret", 2, smallBlob)
		_, err := single(p.x.queue.Cancel(store.DeferScrub(p.ctx), ids, true, jobs.AckBoth))
		p.must(err)
		p.require(p.y.hasBytes("secret"), "the peer has erased the inputs at once, so the test shows nothing")

		p.x.crash()
		p.sleep(time.Minute)
		p.require(!p.y.hasBytes("secret"), "the peer has a purged input after a minute")

		p.x.start()
		p.require(!p.x.hasBytes("secret"), "the node has a purged input after its start")
	})
}
