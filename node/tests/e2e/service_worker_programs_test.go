//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

func startKindWorker(n *harness.Node, name, kind string, prefix ...string) *harness.Process {
	return harness.Launch(n.T, "worker "+name, append(prefix, harness.Binary, "worker", "--kind", kind, "--node", n.URL(""), "--name", name, "--cores", "1", "--log-format", "text")...)
}

func TestWorker_refusedOutputs(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n, runs := harness.StartNode(t, t.TempDir(), nil, "--workers", "0", "--max-input-bytes", "2000000", "--max-content-bytes", "2500000"), filepath.Join(t.TempDir(), "runs")
	startKindWorker(n, "w", "x=read size; echo $size >>"+runs+"; yes $size | head -c $size")
	n.AwaitJob(n.Submit("x", "3000000\n"), "failed at the limit", func(j api.Job) bool { return j.State == "failed" && strings.Contains(j.Error, "--max-input-bytes") })

	first := n.Submit("x", "1500000\n")
	n.AwaitOutput(first, strings.Repeat("1500000\n", 1500000/8))
	second := n.Submit("x", "1600000\n")
	harness.Poll(t, harness.SyncTimeout, "explain says why", func() string {
		if r := n.Must(http.StatusOK, "GET", "/v1/jobs/"+second+"/explain", nil); !strings.Contains(string(r.Body), "no room") {
			return r.String()
		}
		return ""
	})
	if p := harness.Command(t, "status", "--check", "--node", n.URL("")); p.Code != 1 || !strings.Contains(p.Out.String(), "no space for the output of 1 job") {
		t.Errorf("status --check: exit code %d: %s", p.Code, p.Out.String())
	}
	n.Must(http.StatusOK, "DELETE", "/v1/jobs/"+first+"/output", nil)
	n.AwaitOutput(second, strings.Repeat("1600000\n", 1600000/8))
	if got, err := os.ReadFile(runs); err != nil || string(got) != "3000000\n1500000\n1600000\n" {
		t.Errorf("want one attempt of each job, got %q (%v)", got, err)
	}
}

// Guarantee: failing-jobs.
func TestWorker_fullTempDir(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	canMount(t)
	ns, temp := newNamespace(t), t.TempDir()
	if err := ns.run("mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", temp); err != nil {
		t.Skipf("unsupported: %v", err)
	}
	n := harness.StartNode(t, t.TempDir(), nil, "--workers", "0")
	for i, test := range []struct{ input, command string }{
		{strings.Repeat("x", 2<<20), "wc -c >/dev/null; echo ok"},
		{"", "head -c 2000000 /dev/zero >scratch && echo ok"},
		{"", "test $TMPDIR != " + temp + " || head -c 2000000 /dev/zero; echo ok"},
	} {
		kind := fmt.Sprint("k", i)
		id := n.Submit(kind, test.input)
		startKindWorker(n, "full", kind+"="+test.command, append(ns.enter(), "env", "TMPDIR="+temp)...).AwaitText("pace left on device")
		startKindWorker(n, "healthy", kind+"="+test.command, "env", "TMPDIR="+t.TempDir())
		if j := n.AwaitOutput(id, "ok\n"); len(j.Tries) != 1 {
			t.Errorf("%s: the attempts are %+v", test.command, j.Tries)
		}
	}
}

func TestRun_workersLackAFile(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	n, keys, clients := harness.StartClosedNode(t, "alice")
	access := []string{"--node", "https://" + n.Addr, "--ca", filepath.Join(keys, "ca.crt"), "--token", clients["alice"].Token}
	for i := range 3 {
		harness.Launch(t, fmt.Sprint("worker ", i), append([]string{harness.Binary, "worker", "--programs", "--name", fmt.Sprint("w", i), "--cores", "1"}, access...)...)
	}
	if _, err := clients["alice"].Submit(t.Context(), client.Task{Kind: "true", Run: "first"}); err != nil { // the status counts no workers without a job
		t.Fatal(err)
	}
	harness.Poll(t, harness.UpTimeout, "the workers ask", func() string {
		if st, err := clients["alice"].Status(t.Context()); err != nil || st.AllWorkers() < 3 {
			return fmt.Sprint(st.AllWorkers(), err)
		}
		return ""
	})
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	if err := os.WriteFile(filepath.Join(r.dir, "words.txt"), []byte("w\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd, out, log := r.command(append(access, "--lines", "--jobs", "1", "--retries", "1", "--", "sh", "-c", "cat words.txt && sleep 0.1")...)
	cmd.Stdin = strings.NewReader(strings.Repeat("x\n", 20))
	if err := cmd.Run(); err != nil || out.String() != strings.Repeat("w\n", 20) || !strings.Contains(log.String(), "add --with words.txt") {
		t.Errorf("%v, %q\n%s", err, out, log)
	}
}
