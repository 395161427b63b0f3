//go:build linux

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// TestSecurity_renewal exchanges the certificates and the gossip key of a pair under
// load, by the steps of operations.md. No client of either node is answered with
// an error, be its connection new or kept, and the two never lose each other.
// Then a token is revoked, and what goes on under it ends at both nodes.
//
// Guarantee: credentials.
func TestSecurity_renewal(t *testing.T) {
	tier.Soak(t)
	p := newClosedPair(t, "--workers", "0")
	nodes := []*harness.Node{p.a, p.b}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var clients sync.WaitGroup
	var sent, local atomic.Int64
	var mu sync.Mutex // guards faults
	var faults []string
	for _, n := range nodes {
		for _, kept := range []bool{true, false} {
			clients.Go(func() {
				h := &http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{TLSClientConfig: harness.TLSConfig(t, p.keys), DisableKeepAlives: !kept}}
				defer h.CloseIdleConnections()
				for i := 0; ctx.Err() == nil; i++ {
					r, err := http.NewRequest("PUT", "https://"+n.Addr+"/enqueue?iterations=1000", strings.NewReader(fmt.Sprint(n.Name, kept, i)))
					if err != nil {
						panic(err)
					}
					r.Header.Set("Authorization", "Bearer "+p.made.Tokens["client"])
					r.Header.Set("Content-Type", "application/octet-stream")
					resp, err := h.Do(r)
					switch {
					case err != nil:
					case resp.StatusCode != 200:
						err = fmt.Errorf("%s", resp.Status)
					case resp.Header.Get(api.HeaderDurability) != "both":
						local.Add(1)
					}
					if err == nil {
						_, err = io.Copy(io.Discard, resp.Body)
						resp.Body.Close()
					}
					if err != nil {
						mu.Lock()
						faults = append(faults, fmt.Sprintf("%s, connection kept: %v: %v", n.Name, kept, err))
						mu.Unlock()
					}
					sent.Add(1)
					harness.Pause(5 * time.Millisecond)
				}
			})
		}
	}

	serial := func(n *harness.Node) string {
		c, err := tls.Dial("tcp", n.Addr, harness.TLSConfig(t, p.keys))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		return c.ConnectionState().PeerCertificates[0].SerialNumber.String()
	}
	said := func(n *harness.Node, text string) int { return strings.Count(n.Log.String(), text) }
	for round := range 2 {
		before := map[*harness.Node]string{p.a: serial(p.a), p.b: serial(p.b)}
		if c := harness.Command(t, "init", "--out", p.keys, "--renew"); c.Code != 0 {
			t.Fatalf("renew: exit code %d: %s", c.Code, c.Log.String())
		}
		for _, n := range nodes {
			harness.Poll(t, harness.UpTimeout, fmt.Sprintf("%s goes by its new certificate, round %d", n.Name, round), func() string {
				if serial(n) == before[n] {
					return "it has the old one"
				}
				return ""
			})
		}
	}
	certified := sent.Load()

	// The key of gossip: added on both nodes, then put first on both, then the
	// old one taken out on both.
	old, err := os.ReadFile(filepath.Join(p.keys, "a", "gossip.key"))
	if err != nil {
		t.Fatal(err)
	}
	var key [32]byte
	_, _ = rand.Read(key[:]) // never fails
	fresh := []byte(base64.StdEncoding.EncodeToString(key[:]) + "\n")
	for step, ring := range [][]byte{bytes.Join([][]byte{old, fresh}, nil), bytes.Join([][]byte{fresh, old}, nil), fresh} {
		for name, n := range map[string]*harness.Node{"a": p.a, "b": p.b} {
			before := said(n, "gossip key reloaded")
			file := filepath.Join(p.keys, name, "gossip.key")
			if err := os.WriteFile(file+".new", ring, 0o600); err != nil {
				t.Fatal(err)
			}
			if err := os.Rename(file+".new", file); err != nil {
				t.Fatal(err)
			}
			harness.Poll(t, harness.UpTimeout, fmt.Sprintf("%s has read the key of step %d", n.Name, step), func() string {
				if said(n, "gossip key reloaded") == before {
					return "it has not"
				}
				return ""
			})
		}
	}
	harness.Pause(3 * time.Second) // long enough for gossip to find a node dead that it no longer understands
	cancel()
	clients.Wait()
	t.Logf("%d jobs, %d of them while certificates changed; %d local", sent.Load(), certified, local.Load())
	if len(faults) > 0 {
		t.Errorf("%d errors, the first: %s", len(faults), faults[0])
	}
	if n, l := sent.Load(), local.Load(); n < 100 || l > n/2 {
		t.Errorf("%d jobs and %d of them local: too few, or the two did not find each other", n, l)
	}
	p.inStep()
	for _, n := range nodes {
		harness.Poll(t, harness.SyncTimeout, n.Name+" is in step, and its peer alive by gossip", func() string {
			if st := p.status(n).Peer; !st.Alive || st.Session != "sync" {
				return fmt.Sprintf("session %s, alive by gossip: %v", st.Session, st.Alive)
			}
			return ""
		})
		for _, text := range []string{"No installed keys", "bad certificate", "peer_down"} {
			if said(n, text) > 0 {
				t.Errorf("%s has said %q", n.Name, text)
			}
		}
		n.CheckLog()
	}

	t.Run("revoked_at_both_nodes_while_it_lasts", func(t *testing.T) { p.revoked(t) })
}

// revoked holds that streams and long polls end with their token, everywhere.
func (p *closedPair) revoked(t *testing.T) {
	nodes := []*harness.Node{p.a, p.b}
	text := strings.TrimSpace(harness.Command(t, "token", "create", "--keys", p.keys, "--role", "operator", "--name", "short").Out.String())
	ends := make(chan string)
	for _, n := range nodes {
		harness.Poll(t, harness.UpTimeout, n.Name+" takes the token", func() string { return n.Answers(text, "GET", "/v1/status", 200) })
		open := func(path string) *http.Response {
			r, err := http.NewRequestWithContext(t.Context(), "GET", "https://"+n.Addr+path, nil)
			if err != nil {
				panic(err)
			}
			r.Header.Set("Authorization", "Bearer "+text)
			h := http.Client{Transport: n.HTTP.Transport}
			resp, err := h.Do(r)
			if err != nil {
				return &http.Response{Status: err.Error(), Body: http.NoBody}
			}
			return resp
		}
		stream := open("/v1/events")
		if stream.StatusCode != 200 {
			t.Fatalf("events: %s", stream.Status)
		}
		go func() {
			defer stream.Body.Close()
			for lines := bufio.NewReader(stream.Body); ; {
				if _, err := lines.ReadString('\n'); err != nil {
					ends <- "" // it is over, whole or cut
					return
				}
			}
		}()
		r, err := n.AskTLS("GET", "/v1/results", "", text)
		if err != nil {
			t.Fatal(err)
		}
		_, cursor, _ := strings.Cut(string(r.Body), `"cursor":"`)
		cursor, _, _ = strings.Cut(cursor, `"`)
		go func() {
			resp := open("/v1/results?wait=60s&after=" + cursor)
			defer resp.Body.Close()
			if resp.StatusCode != 401 {
				ends <- fmt.Sprintf("%s: the long poll ended with %s", n.Name, resp.Status)
				return
			}
			ends <- ""
		}()
	}
	harness.Pause(200 * time.Millisecond) // the polls are at their nodes
	begun := time.Now()
	if c := harness.Command(t, "token", "revoke", "--keys", p.keys, text); c.Code != 0 {
		t.Fatalf("revoke: exit code %d: %s", c.Code, c.Log.String())
	}
	late := time.NewTimer(3 * time.Second * 5 * slack()) // 3 s is promised, on a machine that is not busy
	defer late.Stop()
	for range 2 * len(nodes) {
		select {
		case said := <-ends:
			if said != "" {
				t.Error(said)
			}
		case <-late.C:
			t.Fatal("what a token began outlives it")
		}
	}
	t.Logf("all ended within %v", time.Since(begun).Round(10*time.Millisecond))
	for _, n := range nodes {
		if said := n.Answers(text, "GET", "/v1/status", 401); said != "" {
			t.Error(said)
		}
	}
}
