package pairtest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"workmanager/jobs"
)

// feedReader follows GET /v1/ended, or GET /v1/results, at both nodes.
type feedReader struct {
	name       string
	page       func(*virtualNode, jobs.ResultsQuery) (feedPage, error)
	alternates bool // otherwise it changes nodes at random
	rng        *rand.Rand

	query jobs.ResultsQuery
	at    *virtualNode
	seen  map[jobs.ID]jobs.Rank // the highest of each job
}

// feedPage is a page of either feed.
type feedPage struct {
	ranks           map[jobs.ID]jobs.Rank
	cursor          string
	more, restarted bool
}

func (n *virtualNode) endedPage(q jobs.ResultsQuery) (feedPage, error) {
	got, err := n.client.EndedFeed(n.p.ctx, q)
	page := feedPage{map[jobs.ID]jobs.Rank{}, got.Cursor, got.More, got.Restarted}
	for _, v := range got.Jobs {
		if !v.Purged {
			page.ranks[v.ID] = v.Rank
		}
	}
	return page, err
}

func (n *virtualNode) resultsPage(q jobs.ResultsQuery) (feedPage, error) {
	got, err := n.client.Results(n.p.ctx, q)
	page := feedPage{map[jobs.ID]jobs.Rank{}, got.Cursor, got.More, got.Restarted}
	for _, r := range got.Results {
		page.ranks[r.ID] = jobs.Completed
	}
	return page, err
}

// newReaders returns readers at the start of each feed, with both ways of changing nodes.
func (p *virtualPair) newReaders() []*feedReader {
	readers := []*feedReader{
		{name: "ended, alternating", page: (*virtualNode).endedPage, alternates: true},
		{name: "ended, at random", page: (*virtualNode).endedPage},
		{name: "results, alternating", page: (*virtualNode).resultsPage, alternates: true},
		{name: "results, at random", page: (*virtualNode).resultsPage},
	}
	for _, r := range readers {
		r.rng = rand.New(rand.NewPCG(p.rng.Uint64(), 0))
		r.query.Limit = 1 + r.rng.IntN(3)
		r.at = pick(r.rng, p.nodes()...)
		r.seen = map[jobs.ID]jobs.Rank{}
	}
	return readers
}

// read reads one page at the reader's next node. If that is down, the page is empty.
func (r *feedReader) read() feedPage {
	if r.alternates || r.rng.IntN(2) == 0 {
		r.at = r.at.peer
	}
	if r.at.stop == nil {
		return feedPage{}
	}
	page, err := r.page(r.at, r.query)
	r.at.p.require(err == nil, "reader %q at %s: %v", r.name, r.at, err)
	r.query.After = page.cursor
	for id, rank := range page.ranks {
		r.seen[id] = max(r.seen[id], rank)
	}
	return page
}

// checkReachesEnd checks that the reader reaches the end at both nodes, and has then seen all that they
// list. The feed must not change meanwhile.
func (r *feedReader) checkReachesEnd() {
	p := r.at.p
	listed := map[*virtualNode]map[jobs.ID]jobs.Rank{}
	for _, n := range p.nodes() {
		all, err := r.page(n, jobs.ResultsQuery{Limit: 1000})
		p.must(err)
		listed[n] = all.ranks
	}
	pages, isAtEnd := map[*virtualNode]int{}, map[*virtualNode]bool{}
	for !isAtEnd[p.x] || !isAtEnd[p.y] {
		page := r.read()
		isAtEnd[r.at] = !page.more
		if page.more {
			pages[r.at]++
		}
		most := int(r.at.store.ResultsHead()) / r.query.Limit
		p.require(pages[r.at] <= most, "reader %q is not at the end after %d pages at %s; restarted: %v", r.name, most, r.at, page.restarted)
	}
	for range 4 {
		page := r.read()
		p.require(len(page.ranks) == 0 && !page.restarted, "reader %q was at the end, and gets %+v at %s", r.name, page, r.at)
	}
	for n, ranks := range listed {
		for id, rank := range ranks {
			p.require(r.seen[id] >= rank, "reader %q has skipped job %s, which is %s at %s", r.name, id, rank, n)
		}
	}
}

// checkReaders checks that the readers of the run, and new ones, reach the end.
func (p *virtualPair) checkReaders() {
	for _, r := range append(p.newReaders(), p.readers...) {
		r.checkReachesEnd()
	}
}

// addResult submits a hash job that is complete at once. The node may refuse it.
func (n *virtualNode) addResult() {
	n.p.blobs++
	j := jobs.Job{ID: jobs.KeyID("", "", fmt.Sprint("hash", n.p.blobs)), V1: jobs.Value{1}, Iterations: 1}
	_, err := single(n.queue.Enqueue(n.p.ctx, []jobs.Job{j}, jobs.AckLocal))
	n.p.logf("add a result at %s: %v", n, err)
}

// readFeeds is a step of the readers: they are slower than the jobs, so that faults find them behind.
func (p *virtualPair) readFeeds() {
	if p.readers == nil {
		p.readers = p.newReaders()
	}
	if n := pick(p.rng, p.nodes()...); n.stop != nil && p.rng.IntN(4) == 0 {
		n.addResult()
	}
	if p.rng.IntN(2) == 0 {
		pick(p.rng, p.readers...).read()
	}
}

// Guarantee: readers.
func TestPrograms_readersAdvance(t *testing.T) {
	t.Parallel()
	runScenarios(t, []scenario{
		{name: "a node is rebuilt", run: func(p *virtualPair) {
			for range 7 {
				p.must(p.x.cancel(p.x.submitNew()))
				p.x.addResult()
			}
			p.settle()
			p.readFeeds()
			p.y.replaceDisk()
			p.settle()
			p.checkReaders()
		}},
		{name: "both nodes are restored", run: func(p *virtualPair) {
			for _, n := range p.nodes() {
				n.crash()
				p.must(os.CopyFS(n.cfg.DataDir+".copy", os.DirFS(n.cfg.DataDir)))
				n.start()
				n.addResult()
				p.settle()
			}
			p.checkReaders()
			p.x.crash()
			p.y.crash()
			for _, n := range p.nodes() {
				p.must(os.RemoveAll(n.cfg.DataDir))
				p.must(os.Rename(n.cfg.DataDir+".copy", n.cfg.DataDir))
				n.start()
				n.addResult()
			}
			p.settle()
			p.checkReaders()
		}},
		{name: "a node is rebuilt during a partition", run: func(p *virtualPair) {
			p.partition()
			p.y.replaceDisk()
			for range 7 {
				p.y.addResult()
			}
			p.checkReaders()
		}},
	})
}
