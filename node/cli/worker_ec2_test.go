package cli

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"workmanager/ec2/awscloud"
	"workmanager/jobs"
	"workmanager/jobs/worker"
	"workmanager/web/api"
	"workmanager/web/client"
)

// answers is a Source whose Lease fails as it is told.
type answers struct {
	directed
	err error
}

func (a *answers) Lease(context.Context, jobs.Worker, jobs.Capacity) ([]jobs.Lease, error) {
	return nil, a.err
}

func TestRefusable(t *testing.T) {
	refusal := jobs.Errorf(jobs.CodeForbidden, "no instance of ours")
	later := jobs.Errorf(jobs.CodeUnavailable, "not so far")
	for _, row := range []struct {
		what string
		says []error // each half a minute behind the last
		ends bool
	}{
		{"let in", []error{nil, nil, nil, nil, nil}, false},
		{"refused", []error{refusal, refusal, refusal}, false},
		{"refused for long", []error{refusal, refusal, refusal, refusal}, true},
		{"not known for long", []error{jobs.Errorf(jobs.CodeAuth, "x"), later, later, refusal}, true},
		{"not so far", []error{later, later, later, later, later, later}, false},
		{"let in at last", []error{refusal, refusal, refusal, nil, refusal, refusal, refusal}, false},
		{"nobody there", []error{errors.New("x"), errors.New("x"), errors.New("x"), errors.New("x")}, false},
	} {
		a, now := &answers{}, time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
		var ended error
		r := &refusable{most: refusedTimeout, directed: a, now: func() time.Time { return now }, end: func(err error) { ended = err }}
		for _, a.err = range row.says {
			if _, err := r.Lease(t.Context(), jobs.Worker{}, jobs.Capacity{}); !errors.Is(err, a.err) {
				t.Errorf("%s: Lease() = %v", row.what, err)
			}
			now = now.Add(30 * time.Second)
		}
		if (ended != nil) != row.ends || row.ends && !errors.Is(ended, refusal) {
			t.Errorf("%s: ended with %v", row.what, ended)
		}
	}
}

func (a *answers) Orders(time.Duration) (bool, time.Duration) { return true, time.Second }

// A worker that was once accepted keeps trying: its token may become valid again, and it may
// hold unreported values.
func TestRefusable_stopsOnlyIfNeverAccepted(t *testing.T) {
	refusal := jobs.Errorf(jobs.CodeAuth, "not known")
	for _, in := range []bool{false, true} {
		a, now := &answers{}, time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
		var ended error
		r := &refusable{most: strangerTimeout, first: true, directed: a, now: func() time.Time { return now }, end: func(err error) { ended = err }}
		if in {
			_, _ = r.Lease(t.Context(), jobs.Worker{}, jobs.Capacity{}) // is let in
		}
		for a.err = refusal; now.Minute() < 9; now = now.Add(time.Second) {
			_, _ = r.Lease(t.Context(), jobs.Worker{}, jobs.Capacity{}) // is refused
		}
		if (ended != nil) == in {
			t.Errorf("let in before: %v; ended with %v", in, ended)
		}
		if err := r.refusal(); !errors.Is(err, refusal) {
			t.Errorf("refusal() = %v", err)
		}
		a.err = client.ErrUnreachable
		_, _ = r.Lease(t.Context(), jobs.Worker{}, jobs.Capacity{})
		if err := r.refusal(); err != nil {
			t.Errorf("refusal() of nodes that are away = %v", err)
		}
	}
}

// TestRefusable_passes_orders_on: a worker looks whether its Source is a Director.
func TestRefusable_passes_orders_on(t *testing.T) {
	d, ok := worker.Source(&refusable{directed: &answers{}}).(worker.Director)
	if !ok {
		t.Fatal("it is no Director")
	}
	if drain, most := d.Orders(time.Minute); !drain || most != time.Second {
		t.Errorf("Orders() = %v, %v", drain, most)
	}
}

// Outside EC2, the metadata address may belong to any host.
func TestWorker_queriesMetadataOnlyOnEC2OrOnRequest(t *testing.T) {
	if awscloud.OnInstance() {
		t.Skip("this machine is an instance of EC2")
	}
	var asked atomic.Int64
	metadata := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "21600")
		_, _ = io.WriteString(w, `{"action":"terminate","time":"2026-11-26T08:22:00Z"}`)
	}))
	defer metadata.Close()
	for _, row := range []struct {
		flag, value string
		code        int
		asks        bool
	}{
		{"--cutoff-timeout", "100ms", exitUnreachable, false},
		{"--spot-notice", "", exitDone, true}, // it ends by what it is told there
	} {
		cmd := exec.CommandContext(t.Context(), "workmanager", "worker", "--node", "127.0.0.1:1", "--cores", "1", "--name", "w1", row.flag)
		if row.value != "" {
			cmd.Args = append(cmd.Args, row.value)
		}
		cmd.Env = append(os.Environ(), "AWS_EC2_METADATA_DISABLED=", "AWS_EC2_METADATA_SERVICE_ENDPOINT="+metadata.URL)
		out, _ := cmd.CombinedOutput() // the code tells
		if got := cmd.ProcessState.ExitCode(); got != row.code {
			t.Errorf("worker %s: exit code %d, want %d: %s", row.flag, got, row.code, out)
		}
		if n := asked.Load(); n > 0 != row.asks {
			t.Errorf("worker %s: asked the metadata service %d times", row.flag, n)
		}
	}
}

func TestWorker_rejectedTokenExitsWithAuthCode(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	write := func(text string) {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Error(err)
		}
	}
	write("wm_worker_old")
	var mu sync.Mutex // guards both
	var shown []string
	replace := false // the file, once the token in it is refused
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		shown = append(shown, r.Header.Get("Authorization"))
		if shown[len(shown)-1] == "Bearer wm_worker_new" {
			_, _ = io.WriteString(w, `{"name":"w1","credential":"wmc_1","ttl_seconds":900}`)
			return
		}
		if r.URL.Path == "/worker/lease" && shown[len(shown)-1] == "Bearer wmc_1" {
			_, _ = io.WriteString(w, `{"leases":[],"ttl":7,"nodes":[],"drain":true}`)
			return
		}
		if replace {
			write("wm_worker_new\r\n")
		}
		w.Header().Set("Content-Type", api.MediaProblem)
		w.WriteHeader(http.StatusUnauthorized)
		_, _ = io.WriteString(w, `{"status":401,"code":"unauthorized","detail":"the token was revoked"}`)
	}))
	defer node.Close()
	run := func(want int) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "workmanager", "worker", "--node", node.URL, "--cores", "1", "--name", "w1", "--token", "@"+file, "--cutoff-timeout", "100ms")
		out, _ := cmd.CombinedOutput() // the code tells
		if got := cmd.ProcessState.ExitCode(); got != want {
			t.Errorf("exit code %d, want %d: %s", got, want, out)
		}
		return string(out)
	}
	if out := run(exitAuth); !strings.Contains(out, "workmanager: the nodes refuse this worker: the token was revoked") {
		t.Errorf("it does not say why: %s", out)
	}
	mu.Lock()
	replace = true
	mu.Unlock()
	run(exitDone) // as the node tells it to
}

// GOMAXPROCS stands in for a container's CPU quota.
func TestWorker_defaultCoresFollowGOMAXPROCS(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "workmanager", "worker", "--node", "127.0.0.1:1", "--name", "w1", "--cutoff-timeout", "100ms", "-o", "json")
	cmd.Env = append(os.Environ(), "GOMAXPROCS=3")
	out, _ := cmd.Output() // it ends with 5: there is no node
	if !strings.Contains(string(out), `"cores":3`) && !strings.Contains(string(out), `"cores": 3`) {
		t.Errorf("it says %s, want 3 cores", out)
	}
}
