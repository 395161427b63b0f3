//go:build linux

package e2e

import (
	"bytes"
	"crypto/sha512"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/blobstore"
	"workmanager/node/tests/e2e/harness"
	"workmanager/node/tests/e2e/netsim"
	"workmanager/web/api"
)

// site simulates two machines that each run a node with keys, and a user's machine.
type site struct {
	*pair
	net    *netsim.Net
	desk   *netsim.Host
	rng    *rand.Rand
	keys   string
	tokens map[string]string
	held   map[string]bool // uploads by hash; the receiving node keeps them for an hour
}

func newSite(t *testing.T) *site {
	t.Helper()
	harness.Need(t, true, "sh", "tr")
	rng := harness.Random(t)
	n, a, b := netsim.TwoHosts(t, rng.Uint64())
	s := &site{pair: newPairOn(t, a, b), net: n, desk: n.Host("10.9.0.3"), rng: rng, keys: filepath.Join(t.TempDir(), "keys"), held: map[string]bool{}}
	var made harness.Keys
	p := harness.Command(t, "init", "--out", s.keys, "--node", "a="+a.IP, "--node", "b="+b.IP, "-o", "json")
	if err := json.Unmarshal([]byte(p.Out.String()), &made); err != nil {
		t.Fatalf("init: %v: %s", err, p.Log.String())
	}
	s.tokens = made.Tokens
	s.start(s.a)
	s.start(s.b)
	s.awaitRedundant()
	return s
}

// start starts a node and waits until it serves.
func (s *site) start(n *pairNode) {
	s.t.Helper()
	argv := slices.DeleteFunc(n.argv(), func(word string) bool { return word == "--insecure" })
	p := harness.LaunchBy(s.t, n.host.Start, "node "+n.label, append(argv, "--keys", filepath.Join(s.keys, n.label), "--workers", "0")...)
	n.Node = &harness.Node{Process: p, Dir: n.Dir, Addr: n.Addr, HTTP: harness.TLSClient(s.t, s.keys)}
	n.HTTP.Transport.(*http.Transport).DialContext = n.host.Dial
	harness.Poll(s.t, harness.UpTimeout, n.Name+" serves", func() string { return n.Answers("", "GET", "/healthz", http.StatusOK) })
}

// client starts a user's command in dir, with the addresses of nodes.
func (s *site) client(h *netsim.Host, dir, name string, nodes []*pairNode, args ...string) *harness.Process {
	s.t.Helper()
	argv := []string{harness.Binary, name, "--ca", filepath.Join(s.keys, "ca.crt")}
	for _, n := range nodes {
		argv = append(argv, "--node", "https://"+n.Addr)
	}
	return harness.LaunchBy(s.t, func(cmd *exec.Cmd) error {
		cmd.Dir, cmd.Env = dir, append(cmd.Env, "WORKMANAGER_TOKEN="+s.tokens["client"], "XDG_STATE_HOME="+dir, "TMPDIR="+dir)
		return h.Start(cmd)
	}, name, append(argv, args...)...)
}

// worker starts a worker that is given only one node's address.
func (s *site) worker(h *netsim.Host, name string, n *pairNode) *harness.Process {
	return s.client(h, s.t.TempDir(), "worker", []*pairNode{n}, "--programs", "--name", name, "--cores", "1", "--log-format", "text", "--log-level", "warn")
}

func (s *site) read(n *pairNode, path string, out any) {
	s.t.Helper()
	harness.Poll(s.t, harness.UpTimeout, "GET "+path, func() string {
		r, err := n.AskTLS("GET", path, "", s.tokens["operator"])
		if err != nil || r.Status != http.StatusOK {
			return fmt.Sprint(r, err)
		}
		harness.Decode(s.t, r, out)
		return ""
	})
}

// awaitRedundant waits until both nodes report that either disk may be lost.
func (s *site) awaitRedundant() {
	s.t.Helper()
	harness.Poll(s.t, convergeTimeout, "the nodes are in step", func() string {
		for _, n := range s.nodes() {
			var st api.Status
			if s.read(n, "/v1/status", &st); !st.Peer.InStep {
				return n.label + ": " + st.Peer.NotInStep
			}
		}
		return ""
	})
}

// awaitStatus waits until ok accepts the job counts of a node.
func (s *site) awaitStatus(n *pairNode, what string, ok func(api.KindStatus) bool) {
	s.t.Helper()
	harness.Poll(s.t, convergeTimeout, what, func() string {
		var st api.Status
		if s.read(n, "/v1/status", &st); len(st.Kinds) != 1 || !ok(st.Kinds[0]) {
			return fmt.Sprintf("%+v", st.Kinds)
		}
		return ""
	})
}

// awaitClean waits until all jobs are completed and equal at both nodes, and each node has exactly
// the blobs that the jobs refer to.
func (s *site) awaitClean() {
	s.t.Helper()
	s.awaitRedundant()
	harness.Poll(s.t, convergeTimeout, "both nodes have the files that their jobs name", func() string {
		var values [2]map[string]string
		for i, n := range s.nodes() {
			values[i] = map[string]string{}
			named := map[string]bool{}
			for after, more := "", true; more; {
				var page api.JobList
				s.read(n, "/v1/jobs?limit=1000&after="+after, &page)
				for _, j := range page.Jobs {
					if j.State == "cancelled" && j.Attempts > 0 { // a run found that its completion was lost with a disk
						continue
					}
					// A dead node's last reply can still arrive, with an early row of a job whose output the run has.
					if j.State == "failed" && strings.Contains(j.Error, "only on a disk that is gone") {
						continue
					}
					if j.State != "completed" {
						return fmt.Sprintf("at %s: %+v", n.label, j)
					}
					values[i][j.ID] = fmt.Sprint(j.Value, j.OutputExpired)
					if !j.OutputExpired && *j.OutputBytes > blobstore.SmallBytes {
						named[j.Value] = true
					}
				}
				after, more = page.Cursor, page.More
			}
			files, _ := filepath.Glob(filepath.Join(n.Dir, "content", "*", "*")) // the pattern is valid
			for _, f := range files {
				sum := filepath.Base(f)
				if !named[sum] && !s.held[sum] {
					return "no job names " + f
				}
				if b, err := os.ReadFile(f); err != nil || fmt.Sprintf("%x", sha512.Sum512(b)) != sum {
					return fmt.Sprint("other bytes in ", f, err)
				}
				delete(named, sum)
			}
			if len(named) > 0 {
				return fmt.Sprintf("%s lacks %d files", n.label, len(named))
			}
		}
		if len(values[0]) == 0 || !maps.Equal(values[0], values[1]) {
			return fmt.Sprintf("the %d jobs of a are not the %d of b", len(values[0]), len(values[1]))
		}
		return ""
	})
}

// upperWorkload is a directory of files and a program that converts them to upper case.
type upperWorkload struct {
	dir   string
	names []string
	texts [][]byte
}

// newWorkload creates count files, some small enough to be inlined in rows and some larger. The
// program runs the shell command first before it reads its input.
func (s *site) newWorkload(count int, first string) *upperWorkload {
	w := &upperWorkload{dir: s.t.TempDir()}
	write := func(name string, b []byte) {
		if err := os.WriteFile(filepath.Join(w.dir, name), b, 0o700); err != nil {
			s.t.Fatal(err)
		}
	}
	write("shout", []byte("#!/bin/sh\n"+first+"\n[ $# = 0 ] || exec <$1\nexec tr a-z A-Z\n"))
	for i := range count {
		lines := []int{1, 100, 300, 1000}[i%4]
		if i%20 == 0 {
			lines = 15_000
		}
		w.names = append(w.names, fmt.Sprint("f", i))
		w.texts = append(w.texts, bytes.Repeat(fmt.Appendf(nil, "text %016x\n", s.rng.Uint64()), lines))
		write(w.names[i], w.texts[i])
	}
	return w
}

// run starts 'workmanager run FILES line' on the user's machine.
func (s *site) run(w *upperWorkload, line string, nodes ...*pairNode) *harness.Process {
	if strings.HasSuffix(line, "{}") {
		for _, text := range w.texts {
			s.held[fmt.Sprintf("%x", sha512.Sum512(text))] = true
		}
	}
	return s.client(s.desk, w.dir, "run", nodes, slices.Concat(w.names, strings.Fields(line))...)
}

// check waits for the end of a run, and compares every output.
func (w *upperWorkload) check(run *harness.Process) {
	t := run.T
	t.Helper()
	if code := run.Wait(3 * time.Minute); code != 0 {
		t.Fatalf("run: exit code %d: %s", code, harness.Tail(run.Log.String(), 2000))
	}
	if !slices.Contains(run.Cmd.Args, "--out") {
		if got, want := run.Out.String(), bytes.ToUpper(bytes.Join(w.texts, nil)); got != string(want) {
			t.Fatalf("run has printed %d bytes, which are not the %d of the outputs", len(got), len(want))
		}
		return
	}
	for i, name := range w.names {
		if got, err := os.ReadFile(filepath.Join(w.dir, "out", name)); err != nil || !bytes.Equal(got, bytes.ToUpper(w.texts[i])) {
			t.Fatalf("the output of %s is wrong: %d bytes for %d, %v", name, len(got), len(w.texts[i]), err)
		}
	}
}
