//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// TestNode_clientShare fills a closed pair with what one client may have open, as the
// client would who wants it all: others submit as ever at both nodes, also after
// both were killed, and what it withdraws it may submit anew.
func TestNode_clientShare(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	const share = 2000
	p := newClosedPair(t, "--workers", "0", "--max-client-jobs", fmt.Sprint(share))
	p.createToken("client", "alice")
	p.createToken("client", "bob")
	token := p.made.Tokens
	batch := func(n *harness.Node, lines int) (taken, refused []string) {
		t.Helper()
		var body strings.Builder
		for i := range lines {
			fmt.Fprintf(&body, `{"data":"aGVsbG8=","iterations":%d}`+"\n", 1<<40+i)
		}
		r, err := n.AskTLS("POST", "/v1/jobs/batch", body.String(), token["alice"])
		if err != nil || r.Status != 200 {
			t.Fatalf("batch at %s: %v, %v", n.Name, r, err)
		}
		for line := range strings.Lines(string(r.Body)) {
			var l api.BatchLine
			if err := json.Unmarshal([]byte(line), &l); err != nil {
				t.Fatal(err)
			}
			switch {
			case l.Error == nil:
				taken = append(taken, l.ID)
			case l.Error.Status == 429:
				refused = append(refused, l.Error.Detail)
			default:
				t.Fatalf("at %s: %s", n.Name, line)
			}
		}
		return taken, refused
	}
	open := func(want int64) {
		t.Helper()
		for _, n := range []*harness.Node{p.a, p.b} {
			harness.Poll(t, harness.SyncTimeout, n.Name+" counts what alice has open", func() string {
				r, err := n.AskTLS("GET", "/v1/status", "", token["alice"])
				var st api.Status
				if err == nil {
					err = json.Unmarshal(r.Body, &st)
				}
				if err != nil || st.Clients.OwnOpenJobs == nil || *st.Clients.OwnOpenJobs != want {
					return fmt.Sprintf("%s, %v, want %d", r.Body, err, want)
				}
				return ""
			})
		}
	}
	full := func() {
		t.Helper()
		for _, n := range []*harness.Node{p.a, p.b} {
			r, err := n.AskTLS("PUT", "/enqueue?iterations=5", "one more", token["alice"])
			if err != nil || r.Status != 429 || r.Header.Get("Retry-After") == "" || !strings.Contains(string(r.Body), "2000 open jobs") {
				t.Errorf("over the share at %s: %v, %v, want 429 with both numbers and Retry-After", n.Name, r, err)
			}
			if r, err := n.AskTLS("PUT", "/enqueue?iterations=5", "bob's", token["bob"]); err != nil || r.Status != 200 {
				t.Errorf("bob beside a full share, at %s: %v, %v", n.Name, r, err)
			}
		}
	}

	first, refused := batch(p.a, share-500)
	if len(first) != share-500 || len(refused) > 0 {
		t.Fatalf("%d of %d lines taken", len(first), share-500)
	}
	open(share - 500)
	second, refused := batch(p.b, 1200)
	if len(second) != 500 || len(refused) != 700 {
		t.Errorf("at the other node %d lines taken, %d refused, want the 500 that are left and 700", len(second), len(refused))
	}
	open(share)
	full()

	p.a.Kill()
	p.b.Kill()
	p.a, p.b = p.up("a"), p.up("b")
	p.inStep()
	open(share)
	full()

	for i, id := range []string{first[0], second[0], first[1]} {
		path := "/v1/jobs/" + id
		if i == 2 {
			path += "?purge=true"
		}
		if said := p.b.Answers(token["alice"], "DELETE", path, 200); said != "" {
			t.Fatal(said)
		}
	}
	open(share - 3)
	if taken, _ := batch(p.a, 9); len(taken) != 3 {
		t.Errorf("%d lines taken after 3 were withdrawn at the other node", len(taken))
	}
	for _, n := range []*harness.Node{p.a, p.b} {
		n.Stop()
		if strings.Contains(n.Log.String(), token["alice"]) {
			t.Errorf("alice's token is in the log of %s", n.Name)
		}
	}
}
