//go:build linux

package pairtest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
)

// TestHistory_startAndTimersDoNotReadEndedJobs counts the pages that a pair reads, at two sizes of its history.
// It counts the reads of the whole process, so it must not run in parallel.
func TestHistory_startAndTimersDoNotReadEndedJobs(t *testing.T) {
	tier.Slow(t)
	if _, err := os.ReadFile("/proc/self/io"); err != nil {
		t.Skip(err)
	}
	compare := func(what string, small, large int) {
		slack := tier.Repeats(20, 60) // for deeper trees
		t.Logf("%s: %d pages, then %d", what, small, large)
		if large > small+slack {
			t.Errorf("%s: the reads grow with the history", what)
		}
	}
	err := runVirtualPair(t, 1, func(p *virtualPair) {
		for _, n := range p.nodes() {
			n.dsn = "&_pragma=cache_size(50)" // one scan must not hide the next
			n.dsn += "&_journal_mode=WAL"     // each connection reads the schema at the start, not when first used
			n.cfg.CacheEntries = 10           // a start reads this many results
		}
		p.x.addEndedJobs(1000, "") // a start counts the small blobs of this many jobs
		p.x.addEndedJobs(20, "broken")
		start, timers := p.pagesOfRestart()
		open := p.x.pagesOfOpen()

		p.x.addEndedJobs(tier.Repeats(1000, 10_000), "")
		laterStart, laterTimers := p.pagesOfRestart()
		compare("start", start, laterStart)
		compare("timers and probes", timers, laterTimers)

		p.x.addEndedJobs(300, "broken") // a running node reads these, but does not wait for that
		compare("opening the store", open, p.x.pagesOfOpen())
	})
	if err != nil {
		t.Error(err)
	}
}

// addEndedJobs adds jobs that have failed with the given error, or completed if that is empty.
func (n *virtualNode) addEndedJobs(count int, failure string) {
	p := n.p
	blob, err := n.store.Blobs.Upload(p.ctx, strings.NewReader("small"), maxBlobBytes)
	p.must(err)
	defer blob.Release()
	orders := make([]jobs.TaskSpec, count)
	for i := range orders {
		id := jobs.KeyID("", "", fmt.Sprint(p.rng.Uint64()))
		orders[i] = jobs.TaskSpec{ID: id, Owner: "ann", Action: jobs.Action{Kind: "old"}, Input: blob, Worker: "w", TTL: time.Minute}
	}
	outcomes, err := n.store.TaskTable.Submit(p.ctx, orders)
	p.must(err)
	reports := make([]jobs.TaskReport, count)
	for i, o := range outcomes {
		reports[i] = jobs.TaskReport{Ticket: o.Ticket, Error: failure}
		if failure == "" {
			reports[i].Output = blob
		}
	}
	outcomes, err = n.store.Leases.Report(p.ctx, reports)
	p.must(err)
	for _, o := range outcomes {
		p.require(o.Job.Ended(), "the job is still open: %v", o.Err)
	}
	p.settle()
	n.peer.submitNew() // n commits its cursor with this row, and so rereads nothing after a restart
	p.sleep(time.Second)
	p.settle()
}

// pagesRead returns how many pages of 4 KiB this process reads during f.
func (p *virtualPair) pagesRead(f func()) int {
	total := func() (bytes int) {
		stats, err := os.ReadFile("/proc/self/io")
		p.must(err)
		_, err = fmt.Sscanf(string(stats), "rchar: %d", &bytes)
		p.must(err)
		return bytes
	}
	before := total()
	f()
	return (total() - before) / 4096
}

func (n *virtualNode) pagesOfOpen() int {
	n.crash()
	defer n.p.settle()
	defer n.start()
	return n.p.pagesRead(func() {
		s, err := store.Open(n.p.ctx, n.cfg.DataDir, store.Options{Node: n.cfg.Name, DSN: unsyncedDSN})
		n.p.must(err)
		n.p.must(s.Close())
	})
}

// pagesOfRestart restarts both nodes. It returns the pages that they read until they are idle, and the most in any
// second of the next minute. That leaves out the two walks that rest: the count of small blobs, and the comparison.
func (p *virtualPair) pagesOfRestart() (start, timers int) {
	p.x.crash()
	p.y.crash()
	start = p.pagesRead(func() {
		p.x.start()
		p.y.start()
		p.sleep(0)
	})
	p.sleep(20 * time.Millisecond)
	for second := range 62 {
		compared := p.x.pair.Peer().Counters.Compared
		pages := p.pagesRead(func() {
			p.sleep(time.Second)
			if second%16 != 5 {
				return
			}
			for _, path := range []string{"/healthz", "/readyz", "/v1/status", "/metrics"} {
				w := httptest.NewRecorder()
				p.x.api.ServeHTTP(w, httptest.NewRequestWithContext(p.ctx, "GET", "http://127.0.0.1"+path, nil))
				p.require(w.Code == http.StatusOK, "GET %s: %d %s", path, w.Code, w.Body)
			}
		})
		if p.x.pair.Peer().Counters.Compared == compared {
			timers = max(timers, pages)
		}
	}
	return start, timers
}
