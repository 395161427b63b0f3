package cli

import (
	"log/slog"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"strings"
	"testing"
	"time"

	"workmanager/node/cli/internal/run"
	"workmanager/node/cli/internal/term"
	"workmanager/node/runner/own/private"
)

func TestPrivateHint_repeatsTheCommandIfThereArePrivateRuns(t *testing.T) {
	defer func(d time.Duration) { run.PrivateHintTimeout = d }(run.PrivateHintTimeout)
	run.PrivateHintTimeout = time.Minute // a slow node counts as a node with runs
	t.Chdir(t.TempDir())
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	// The other node is an empty private node on a port.
	empty := private.New(private.Config{Dir: t.TempDir(), MaxOutput: 1, Log: slog.New(slog.DiscardHandler), Notice: func(string) {}})
	defer empty.Close()
	other := httptest.NewServer(&httputil.ReverseProxy{Transport: empty.Client().HTTP.Transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.Out.URL.Scheme, r.Out.URL.Host = "http", "localhost"
	}})
	defer other.Close()
	t.Setenv("WORKMANAGER_NODE", other.URL)
	wantNoHint := func(line string) {
		t.Helper()
		if _, _, stderr := runLine(t, line); strings.Contains(stderr, term.PrivateAddress) {
			t.Errorf("%s: %s", line, stderr)
		}
	}
	wantNoHint("job ls")
	wantNoHint("job ls --node @own")
	wantNoHint("job ls") // the private node exists, but has no run

	if err := os.WriteFile("it's", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if code, _, stderr := runLine(t, "run --node @own it's -- cat"); code != 0 {
		t.Fatal(stderr)
	}
	const unknownID = "0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801"
	for _, tc := range []struct {
		line, hint string
		code       int
	}{
		{"ls --token secret", "job ls --node @own", 0},
		{"job ls --by error --run cat", "job ls --run cat --by error --node @own", 0},
		{"job retry --failed -o table", "job retry --failed --output table --node @own", 0},
		{"job output it's", `job output --node @own 'it'\''s'`, term.ExitUsage},
		{"job get -o table " + unknownID, "job get --output table --node @own " + unknownID, term.ExitNotFound},
	} {
		code, stdout, stderr := runLine(t, tc.line)
		if code != tc.code || !strings.HasSuffix(stderr, ": workmanager "+tc.hint+"\n") || strings.Contains(stdout, term.PrivateAddress) {
			t.Errorf("%s: exit code %d, want %d and the hint %q:\n%s%s", tc.line, code, tc.code, tc.hint, stdout, stderr)
		}
	}
	wantNoHint("job ls --state failed --node @own")
}
