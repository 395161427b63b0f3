//go:build linux

package e2e

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// killedWorkerScript follows the manual's commands. It checks their job's output, and then kills an example worker,
// whose job must go to another one.
const killedWorkerScript = `
A=$B
call /v1/kinds/gzip/run -H 'Idempotency-Key: order-17' --json '{"order":17}'
gzip -dc <body | grep -qx '{"order":17}'; echo as it should be
call /v1/kinds/gzip/jobs -H 'Idempotency-Key: readme' --data-binary @README.md
python3 web/client/examples/worker.py gzip sh -c 'touch started; while echo; do sleep 0.1; done' &
until [ -e started ]; do sleep 0.1; done
kill -9 $!
python3 web/client/examples/worker.py gzip gzip &
call /v1/kinds/gzip/run -H 'Idempotency-Key: readme' --data-binary @README.md
kill $!
gzip -dc <body | cmp - README.md; echo as it should be
`

// startLossyProxy returns the URL of a proxy to node a that grants leases, and drops every other response.
func startLossyProxy(t *testing.T, pair *closedPair) string {
	t.Helper()
	cert, err := tls.LoadX509KeyPair(filepath.Join(pair.keys, "a", "node.crt"), filepath.Join(pair.keys, "a", "node.key"))
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: pair.a.Addr})
	proxy.Transport = pair.a.HTTP.Transport
	front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/work/") {
			proxy.ServeHTTP(w, r)
			return
		}
		proxy.ServeHTTP(httptest.NewRecorder(), r)
		panic(http.ErrAbortHandler)
	}))
	front.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
	front.StartTLS()
	t.Cleanup(front.Close)
	return front.URL
}

// The test runs the manual's commands for workers over HTTP on a pair with keys, where one node's responses get lost.
//
// Guarantee: lost-workers.
func TestDocs_httpWorkerCommands(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "bash", "curl", "gzip", "python3")
	readme := harness.ReadText(t, jobstest.Path("README.md"))
	_, section, found := strings.Cut(harness.ReadText(t, jobstest.Path("web/docs/protocol.md")), "\n## Workers over HTTP\n")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := harness.CodeBlock.FindAllStringSubmatch(section, -1)
	if !found || len(blocks) != 1 {
		t.Fatalf("the section has %d blocks to run, want 1", len(blocks))
	}
	pair := newClosedPair(t, "--workers", "0")
	token := pair.made.Tokens["client"]
	dir := t.TempDir()
	web := jobstest.Path("web")
	script := "set -e\nA=" + startLossyProxy(t, pair) + " B=https://" + pair.b.Addr + " TOKEN=" + token + "\n" +
		"export WORKMANAGER_NODE=$A,$B WORKMANAGER_TOKEN=$TOKEN WORKMANAGER_CA=keys/ca.crt\n" +
		blocks[0][3] + killedWorkerScript
	for _, err := range []error{
		os.WriteFile(filepath.Join(dir, "README.md"), []byte(readme), 0o600),
		os.Symlink(pair.keys, filepath.Join(dir, "keys")),
		os.Symlink(web, filepath.Join(dir, "web")),
		os.WriteFile(filepath.Join(dir, "lines.sh"), []byte(script), 0o600),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	p := harness.LaunchBy(t, func(cmd *exec.Cmd) error {
		cmd.Dir, cmd.SysProcAttr.Setpgid = dir, true
		return harness.StartHere(cmd)
	}, "README", "bash", "lines.sh")
	t.Cleanup(func() { _ = syscall.Kill(-p.Cmd.Process.Pid, syscall.SIGKILL) }) // any children of the killed worker
	code := p.Wait(harness.DownTimeout)
	if ok := strings.Count(p.Out.String(), "as it should be\n"); code != 0 || ok != 2 {
		t.Fatalf("exit code %d, %d files made smaller, want 0 and 2:\n%s\n%s", code, ok, p.Out.String(), p.Log.String())
	}
	get := func(path string, out any) {
		r, err := pair.b.AskTLS("GET", path, "", token)
		if err != nil {
			t.Fatal(err)
		}
		harness.Decode(t, r, out)
	}
	var list api.JobList
	get("/v1/jobs?kind=gzip", &list)
	lost := 0
	for _, j := range list.Jobs {
		get("/v1/jobs/"+j.ID, &j)
		for _, try := range j.Tries {
			if strings.Contains(try.Error, "the lease expired") {
				lost++
			}
		}
	}
	if len(list.Jobs) != 2 || lost != 1 {
		t.Errorf("%d jobs, %d workers lost, want 2 and 1", len(list.Jobs), lost)
	}
}
