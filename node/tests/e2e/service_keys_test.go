//go:build linux

package e2e

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// TestSecurity_keys takes a pair from nothing to closed, as its operator does: two nodes
// over TLS, each role let in where it may and nowhere else, certificates and
// tokens exchanged while it runs, a stranger kept out, and nothing secret told.
func TestSecurity_keys(t *testing.T) {
	tier.Long(t)
	dir := filepath.Join(t.TempDir(), "keys")
	made := harness.InitKeys(t, dir)
	addrs := map[string]string{"a": jobstest.ReserveAddr(t), "b": strings.Replace(jobstest.ReserveAddr(t), "127.0.0.1", "127.0.0.2", 1)}
	gossip := map[string]string{"a": jobstest.ReserveAddr(t), "b": strings.Replace(jobstest.ReserveAddr(t), "127.0.0.1", "127.0.0.2", 1)}
	data := t.TempDir()
	up := func(name, other, keys string) *harness.Node {
		p := harness.Launch(t, "node "+name, harness.Binary, "node", "--keys", filepath.Join(keys, name), "--listen", addrs[name], "--gossip", gossip[name],
			"--join", gossip[other], "--data-dir", filepath.Join(data, name), "--workers", "0", "--log-level", "debug", "--log-format", "text")
		n := &harness.Node{Process: p, Addr: addrs[name], HTTP: harness.TLSClient(t, dir)}
		harness.Poll(t, harness.UpTimeout, p.Name+" serves", func() string {
			if !n.Running() {
				t.Fatalf("%s ended at its start: %s", p.Name, n.Log.String())
			}
			return n.Answers("", "GET", "/readyz", 200)
		})
		return n
	}
	a, b := up("a", "b", dir), up("b", "a", dir)
	nodes := []*harness.Node{a, b}

	marker := fmt.Sprintf("secret input %d", time.Now().UnixNano())
	enqueue := func(n *harness.Node, token string) string {
		r, err := n.AskTLS("PUT", "/enqueue?iterations=1000&ack=both", marker, token)
		if err != nil {
			return err.Error()
		}
		if r.Status != http.StatusOK || r.Header.Get(api.HeaderDurability) != "both" {
			return r.String()
		}
		return ""
	}
	for _, n := range nodes {
		harness.Poll(t, harness.SyncTimeout, n.Name+" has jobs on both disks", func() string { return enqueue(n, made.Tokens["client"]) })
	}

	t.Run("each_role_may_what_it_may", func(t *testing.T) {
		other := harness.InitKeys(t, filepath.Join(t.TempDir(), "keys"))
		wrong := made.Tokens["client"][:len(made.Tokens["client"])-4] + "AAAA"
		for _, row := range []struct {
			who, token, method, path string
			want                     int
		}{
			{"nobody", "", "PUT", "/enqueue?iterations=5", 401}, {"nobody", "", "GET", "/status", 401}, {"nobody", "", "GET", "/peer/changes", 401}, {"nobody", "", "GET", "/healthz", 200},
			{"wrong", wrong, "GET", "/status", 401}, {"another pair's", other.Tokens["operator"], "GET", "/status", 401},
			{"client", made.Tokens["client"], "GET", "/status", 200}, {"client", made.Tokens["client"], "GET", "/v1/fleet", 403},
			{"client", made.Tokens["client"], "GET", "/peer/changes", 403}, {"client", made.Tokens["client"], "POST", "/worker/enrol", 403},
			{"operator", made.Tokens["operator"], "GET", "/v1/fleet", 200}, {"operator", made.Tokens["operator"], "POST", "/peer/fetch", 403},
			{"worker", made.Tokens["worker"], "PUT", "/enqueue?iterations=5", 403}, {"worker", made.Tokens["worker"], "GET", "/v1/results", 403},
		} {
			for _, n := range nodes {
				if said := n.Answers(row.token, row.method, row.path, row.want); said != "" {
					t.Errorf("%s, %s: %s", n.Name, row.who, said)
				}
			}
		}
	})

	t.Run("a_worker_is_let_in_by_its_token_and_computes", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "token")
		if err := os.WriteFile(file, []byte(made.Tokens["worker"]+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		w := harness.Launch(t, "worker", harness.Binary, "worker", "--name", "w1", "--cores", "1", "--node", "https://"+addrs["a"], "--node", "https://"+addrs["b"],
			"--ca", filepath.Join(dir, "ca.crt"), "--token", "@"+file, "--log-level", "debug", "--log-format", "text")
		for _, n := range nodes { // one at each: the worker knows both
			harness.Poll(t, harness.UpTimeout, "jobs at "+n.Name+" are computed", func() string {
				r, err := n.AskTLS("GET", "/v1/jobs?state=completed", "", made.Tokens["client"])
				if err == nil && !strings.Contains(string(r.Body), `"state":"completed"`) {
					return "none is"
				}
				if err != nil {
					return err.Error()
				}
				return ""
			})
		}
		w.Signal(syscall.SIGTERM)
		if code := w.Wait(harness.DownTimeout); code != 0 {
			t.Errorf("the worker ended with exit code %d", code)
		}
		if token := made.Tokens["worker"]; strings.Contains(w.Log.String(), token[len(token)-20:]) || strings.Contains(w.Log.String(), "wmc_") {
			t.Error("a token or a credential is in the log of the worker")
		}
	})

	t.Run("certificates_and_tokens_change_while_it_runs", func(t *testing.T) {
		serial := func(n *harness.Node) string {
			c, err := tls.Dial("tcp", n.Addr, n.HTTP.Transport.(*http.Transport).TLSClientConfig)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			return c.ConnectionState().PeerCertificates[0].SerialNumber.String()
		}
		before := []string{serial(a), serial(b)}
		if p := harness.Command(t, "init", "--out", dir, "--renew"); p.Code != 0 {
			t.Fatalf("renew: exit code %d: %s", p.Code, p.Log.String())
		}
		extra := strings.TrimSpace(func() string {
			p := harness.Command(t, "token", "create", "--keys", dir, "--role", "operator", "--name", "second")
			return p.Out.String()
		}())
		for i, n := range nodes {
			harness.Poll(t, harness.UpTimeout, n.Name+" goes by its new certificate", func() string {
				if serial(n) == before[i] {
					return "it has the old one"
				}
				return ""
			})
			harness.Poll(t, harness.UpTimeout, n.Name+" takes the new token", func() string { return n.Answers(extra, "GET", "/v1/fleet", 200) })
			harness.Poll(t, harness.SyncTimeout, n.Name+", renewed, has jobs on both disks", func() string { return enqueue(n, made.Tokens["client"]) })
		}
		if p := harness.Command(t, "token", "revoke", "--keys", dir, extra); p.Code != 0 {
			t.Fatalf("revoke: exit code %d: %s", p.Code, p.Log.String())
		}
		for _, n := range nodes {
			harness.Poll(t, harness.UpTimeout, n.Name+" no longer takes the token", func() string { return n.Answers(extra, "GET", "/v1/fleet", 401) })
		}
		harness.Poll(t, harness.SyncTimeout, "the status says that all is well", func() string {
			r, err := a.AskTLS("GET", "/v1/status", "", made.Tokens["client"])
			var st api.Status
			if err == nil {
				err = json.Unmarshal(r.Body, &st)
			}
			if err != nil || st.Certificate == nil || st.Certificate.DaysLeft < 364 || st.Certificate.CADaysLeft < 3600 || st.Peer.Session != "sync" {
				return fmt.Sprintf("%v, certificate %+v, session %s", err, st.Certificate, st.Peer.Session)
			}
			return ""
		})
		made.Tokens["revoked"] = extra
	})

	t.Run("one_that_comes_back_with_a_new_certificate_is_known", func(t *testing.T) {
		b.Kill()
		b = up("b", "a", dir)
		nodes[1] = b
		harness.Poll(t, harness.SyncTimeout, "jobs are on both disks again", func() string { return enqueue(a, made.Tokens["client"]) })
	})

	t.Run("a_stranger_is_kept_out", func(t *testing.T) {
		strange := filepath.Join(t.TempDir(), "keys")
		harness.InitKeys(t, strange)
		p := harness.Launch(t, "stranger", harness.Binary, "node", "--keys", filepath.Join(strange, "b"), "--listen", jobstest.ReserveAddr(t), "--gossip", jobstest.ReserveAddr(t),
			"--join", gossip["a"], "--data-dir", t.TempDir(), "--workers", "0", "--log-format", "text")
		plain := harness.Launch(t, "plain stranger", harness.Binary, "node", "--name", "c", "--listen", jobstest.ReserveAddr(t), "--gossip", jobstest.ReserveAddr(t),
			"--join", gossip["a"], "--data-dir", t.TempDir(), "--workers", "0", "--log-format", "text")
		harness.Poll(t, harness.UpTimeout, "the strangers have tried", func() string {
			if !strings.Contains(p.Log.String(), "gossip reaches no peer") || !strings.Contains(plain.Log.String(), "gossip reaches no peer") {
				return "they have not said so"
			}
			return ""
		})
		for _, x := range []*harness.Process{p, plain} {
			if strings.Contains(x.Log.String(), "peer found") {
				t.Errorf("%s found a peer", x.Name)
			}
		}
		harness.Poll(t, harness.SyncTimeout, "the pair has jobs on both disks beside them", func() string { return enqueue(a, made.Tokens["client"]) })
	})

	for _, n := range nodes {
		n.Stop()
	}
	secrets := map[string]string{"the data of a job": marker}
	for role, text := range made.Tokens {
		secrets["the token of "+role] = text[len(text)-30:] // of its secret, which may have any character of base64
	}
	for _, name := range []string{"gossip.key", "credential.key"} {
		text, err := os.ReadFile(filepath.Join(dir, "a", name))
		if err != nil {
			t.Fatal(err)
		}
		secrets[name] = strings.TrimSpace(string(text))
	}
	for what, secret := range secrets {
		for _, n := range []*harness.Node{a, b} {
			if strings.Contains(n.Log.String()+n.Out.String(), secret) {
				t.Errorf("%s is in the log of %s", what, n.Name)
			}
		}
	}
	err := filepath.WalkDir(data, func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		fi, err := d.Info()
		if err == nil && fi.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s can be opened by others: %v", name, fi.Mode())
		}
		text, err2 := os.ReadFile(name)
		for what, secret := range secrets {
			if strings.Contains(string(text), secret) {
				t.Errorf("%s is in %s", what, name)
			}
		}
		return errors.Join(err, err2)
	})
	if err != nil {
		t.Error(err)
	}
}
