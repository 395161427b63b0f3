//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// localShare writes at both nodes for d, and returns the share of writes acknowledged as local
// because the peer was briefly slow or unreachable. No response may claim that there is no peer.
func (p *pair) localShare(d time.Duration) float64 {
	p.t.Helper()
	n, late := 0, 0
	for begin := time.Now(); time.Since(begin) < d; {
		s := p.nodes()[n%2]
		r := s.Must(http.StatusOK, "PUT", "/enqueue?iterations=1", strings.NewReader(fmt.Sprint("written ", time.Now().UnixNano())), "Content-Type", "application/octet-stream")
		if got := r.Header.Get(api.HeaderDurability); got != "both" {
			late++
			if reason := r.Header.Get(api.HeaderDurabilityReason); !strings.HasPrefix(reason, "peer_") && !strings.HasPrefix(reason, "catchup") {
				p.t.Fatalf("node %s answers %s: %s", s.label, got, reason)
			}
		}
		n++
		harness.Pause(20 * time.Millisecond)
	}
	return float64(late) / float64(n)
}

// Ended jobs are dropped at both nodes, and are not brought back by a node that was down for
// longer than the retention.
func TestPair_retention(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	p := newPair(t, "--workers", "1", "--retention", "2s")
	open := p.a.Enqueue("without an end", 1_000_000_000_000)
	var ids []string
	for i := range 40 {
		ids = append(ids, p.nodes()[i%2].Enqueue(fmt.Sprint("short ", i), 10))
	}
	gone := func(when string, ids ...string) {
		t.Helper()
		for _, s := range p.nodes() {
			harness.Poll(t, 40*time.Second, when+": ended jobs go at node "+s.label, func() string {
				h, err := holdingOf(s.Node)
				if err != nil {
					return err.Error()
				}
				for _, id := range ids {
					if x, ok := h.jobs[id]; ok {
						return fmt.Sprintf("job %s is there: %s", id, x)
					}
				}
				return ""
			})
		}
	}
	begin := time.Now()
	gone("in step", ids...)
	t.Logf("40 ended jobs went at both nodes within %v, retention is 2s", time.Since(begin))

	// Node b stops while it has ended jobs. They are dropped only after it returns.
	var later []string
	for i := range 40 {
		later = append(later, p.nodes()[i%2].Enqueue(fmt.Sprint("later ", i), 10))
	}
	for _, id := range later {
		harness.Poll(t, 20*time.Second, "job "+id+" ends", func() string {
			r, err := p.a.Ask("GET", "/v1/jobs/"+id, nil)
			if err != nil {
				return err.Error()
			}
			if strings.Contains(string(r.Body), `"queued"`) || strings.Contains(string(r.Body), `"leased"`) {
				return r.String()
			}
			return ""
		})
	}
	p.b.Kill()
	harness.Pause(6 * time.Second) // three times the retention
	p.b.up()
	p.inStep()
	gone("after one was away", later...)
	for range 20 { // the jobs must not reappear
		for _, s := range p.nodes() {
			h, err := holdingOf(s.Node)
			if err != nil {
				t.Fatal(err)
			}
			for _, id := range append(ids, later...) {
				if x, ok := h.jobs[id]; ok {
					t.Fatalf("job %s is back at %s: %s", id, s.label, x)
				}
			}
			if _, ok := h.jobs[open]; !ok {
				t.Fatalf("the open job is not at %s", s.label)
			}
		}
		harness.Pause(100 * time.Millisecond)
	}
	p.equal()
}

// TestPair_compare alters rows directly in a node's database. The comparison must find and repair
// them.
//
// Guarantee: damaged-databases.
func TestPair_compare(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	p := newPair(t, "--workers", "1", "--compare-interval", "1s")
	want := map[string]string{}
	var ids []string
	for i := range 60 {
		data := fmt.Sprint("compared ", i)
		ids = append(ids, p.a.Enqueue(data, 50))
		want[ids[i]] = harness.Chain(data, 50)
	}
	p.settled()
	p.b.Stop()
	row := func(id string) string { return "id = x'" + strings.ReplaceAll(id, "-", "") + "'" }
	home := p.a.Job(ids[0]).Node
	execute(t, p.b.Dir, "UPDATE jobs SET rank = 0, result = NULL, done_at = NULL, rseq = NULL, rhash = rhash + 1 WHERE "+row(ids[0]))
	execute(t, p.b.Dir, "UPDATE counts SET open = open + 1, completed = completed - 1 WHERE home = '"+home+"'")
	execute(t, p.b.Dir, "DELETE FROM jobs WHERE "+row(ids[1]))
	execute(t, p.b.Dir, "UPDATE counts SET completed = completed - 1 WHERE home = '"+p.a.Job(ids[1]).Node+"'")
	// Read the file directly, because a running node may already have repaired the row.
	db := open(t, p.b.Dir)
	var opened, kept int
	err := db.QueryRow("SELECT count(*) FILTER (WHERE rank = 0 AND "+row(ids[0])+"), count(*) FROM jobs").Scan(&opened, &kept)
	if err = errors.Join(err, db.Close()); err != nil || opened != 1 || kept != len(ids)-1 {
		t.Fatalf("the alteration does not show: %d rows opened of %d, %v", opened, kept, err)
	}
	p.b.up("--workers", "0")
	p.inStep()
	begin := time.Now()
	harness.Poll(t, 3*time.Minute, "both nodes hold the same again", func() string {
		harness.Pause(200 * time.Millisecond)
		a, err := holdingOf(p.a.Node)
		if err != nil {
			return err.Error()
		}
		b, err := holdingOf(p.b.Node)
		if err != nil {
			return err.Error()
		}
		return difference(a, b)
	})
	for id, v := range want {
		for _, s := range p.nodes() {
			if j := s.Job(id); j.State != "completed" || j.Value != v {
				t.Errorf("job %s at %s: got %+v, want completed with %s", id, s.label, j, v)
			}
		}
	}
	repaired := int64(0)
	for _, s := range p.nodes() {
		c := s.Status().Peer.Compare
		repaired += c.Repaired
		t.Logf("node %s, %v after the start: %+v", s.label, time.Since(begin), c)
	}
	if repaired == 0 {
		t.Error("no node counts a row that it repaired")
	}
}

// TestPair_steal shows that an idle node computes jobs that are queued at its peer.
func TestPair_steal(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	t.Run("entry_node_without_workers", func(t *testing.T) {
		p := idlePair(t)
		p.a.flags, p.b.flags = []string{"--workers", "0"}, []string{"--workers", "1"}
		p.a.up()
		p.b.up()
		p.inStep()
		b := newPairLedger()
		l := b.paced(p.a, harness.Random(t), 2, true, 50*time.Millisecond)
		b.awaitAcks(t, 1000)
		l.stop()
		begin := time.Now()
		p.audit(b)
		homes := p.homes()
		if homes["a"] > 0 && homes["b"] == 0 {
			t.Errorf("homes: %v, want b", homes)
		}
		t.Logf("computed by %v; the rest took %v", homes, time.Since(begin))
	})
	t.Run("both_compute", func(t *testing.T) {
		p := newPair(t, "--workers", "1")
		iterations := lasting(500 * time.Millisecond) // for a single chain: a worker leases a few seconds of work ahead, which cannot be stolen
		var lines strings.Builder
		const many = 60
		for i := range many {
			lines.WriteString(line(fmt.Sprintf("stolen %d", i), int(iterations)))
		}
		p.a.Must(http.StatusOK, "POST", "/v1/jobs/batch", strings.NewReader(lines.String()))
		p.settled()
		homes := p.homes()
		if homes["a"] < many/10 || homes["b"] < many/10 {
			t.Errorf("homes: %v, want a fair part at each", homes)
		}
		t.Logf("computed by %v", homes)
	})
	t.Run("few_but_long", func(t *testing.T) { // two more jobs than lanes, and no lane is free for a century
		p := newPair(t, "--workers", "1")
		many := hashchain.Lanes() + 2
		var lines strings.Builder
		for i := range many {
			lines.WriteString(line(fmt.Sprintf("long %d", i), jobs.MaxIterations))
		}
		p.a.Must(http.StatusOK, "POST", "/v1/jobs/batch", strings.NewReader(lines.String()))
		begin := time.Now()
		harness.Poll(t, 30*time.Second, "every job runs", func() string {
			if a, b := p.a.Status(), p.b.Status(); a.Queued > 0 || a.Leased != int64(many) {
				return fmt.Sprintf("%d jobs wait and %d run as node a says, %d and %d as node b does", a.Queued, a.Leased, b.Queued, b.Leased)
			}
			return ""
		})
		t.Logf("all run after %v", time.Since(begin))
	})
}

// homes counts completed jobs by the node that is their home.
func (p *pair) homes() map[string]int {
	p.t.Helper()
	n := map[string]int{}
	for after, more := "", true; more; {
		var page api.JobList
		if err := p.a.Page("/v1/jobs?limit=1000&state=completed&after="+after, &page); err != nil {
			p.t.Fatal(err)
		}
		for _, j := range page.Jobs {
			n[j.Node]++
		}
		after, more = page.Cursor, page.More
	}
	return n
}
