package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/client"
)

// sandboxSite is a node with keys whose registered program "script" runs its argument.
type sandboxSite struct {
	t      *testing.T
	keys   string
	alice  *client.Client
	tokens map[string]string // by role
}

func newSandboxSite(t *testing.T) *sandboxSite {
	t.Helper()
	if out, err := exec.Command("unshare", "-Urpnmf", "--mount-proc", "true").CombinedOutput(); err != nil {
		skip(t, "namespaces are not allowed here: %v: %s", err, out)
	}
	n, keys, clients := closedNode(t, "alice")
	s := &sandboxSite{t, keys, clients["alice"], map[string]string{}}
	for _, role := range []string{"worker", "operator"} {
		s.tokens[role] = strings.TrimSpace(command(t, "token", "create", "--keys", keys, "--role", role, "--name", "a-"+role).out.String())
	}
	poll(t, upTimeout, "the node knows the tokens", func() string {
		pause(time.Second / 2) // unknown tokens are limited
		return n.answers(s.tokens["operator"], "GET", "/v1/audit", 200)
	})
	s.register("script", "#!/bin/sh\neval \"$1\"\n")
	return s
}

func (s *sandboxSite) as(role string, args ...string) []string {
	return append(args, "--node", s.alice.URLs[0], "--ca", s.alice.CAFile, "--token", s.tokens[role])
}

func (s *sandboxSite) register(name, text string) {
	s.t.Helper()
	file := filepath.Join(s.t.TempDir(), name)
	if err := os.WriteFile(file, []byte(text), 0o700); err != nil {
		s.t.Fatal(err)
	}
	if p := command(s.t, s.as("operator", "program", "add", name, file)...); p.code != 0 {
		s.t.Fatal(p.log.String())
	}
}

// gives runs a job once, and looks for want in its output or the reason of its failure.
func (s *sandboxSite) gives(kind, script, want string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), upTimeout)
	defer cancel()
	var out bytes.Buffer
	if _, err := s.alice.Run(ctx, client.Task{Kind: kind, Args: []string{script}, Input: client.Bytes([]byte("input")), Needs: client.Needs{Memory: 32 << 20}, Retries: -1}, &out); err != nil {
		out.WriteString(err.Error())
	}
	if !strings.Contains(out.String(), want) {
		s.t.Errorf("%s %s: %q, want %q", kind, script, &out, want)
	}
}

// TestKindsSandbox: an enrolled worker runs a client's jobs shut in, and says why one fails.
func TestKindsSandbox(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--registered", "--programs"} {
		t.Run(flag, func(t *testing.T) {
			t.Parallel()
			s := newSandboxSite(t)
			s.register("odd", "#!/usr/bin/no-such-shell\n")
			launch(t, "worker", s.as("worker", binary, "worker", flag)...)
			if s.gives("script", "cat /dev/stdin; pwd; nproc; test -e "+s.keys+" || echo no keys", "input/job\n1\nno keys\n"); t.Failed() {
				return
			}
			s.gives("script", "head -c 64M /dev/zero >big", "limit of 32 MiB")
			s.gives("odd", "", `"/usr/bin/no-such-shell", which is not on this machine`)
		})
	}
}

// submit returns a job that fails for good at the first try that counts.
func (s *sandboxSite) submit(script string) jobs.ID {
	s.t.Helper()
	v, err := s.alice.Submit(s.t.Context(), client.Task{Kind: "script", Args: []string{script}, Retries: -1})
	if err != nil {
		s.t.Fatal(err)
	}
	return v.ID
}

func (s *sandboxSite) within(d time.Duration, id jobs.ID, state jobs.State) {
	s.t.Helper()
	poll(s.t, d, fmt.Sprint("the job is ", state), func() string {
		if v, err := s.alice.Job(s.t.Context(), id, 0); err != nil || v.State() != state {
			return fmt.Sprint(v.State(), err)
		}
		return ""
	})
}

// begin returns a job whose program runs, and a way to let it complete.
func (s *sandboxSite) begin() (id jobs.ID, finish func()) {
	s.t.Helper()
	mark := "trap 'exit 0' USR1; : >ready; sleep 600 & wait # " + s.t.TempDir()
	id = s.submit(mark)
	pid := 0
	poll(s.t, upTimeout, "the program runs", func() string {
		all, _ := filepath.Glob("/proc/[0-9]*")
		for _, dir := range all {
			if line, _ := os.ReadFile(dir + "/cmdline"); bytes.Contains(line, []byte(mark)) {
				if _, err := os.Stat(dir + "/cwd/ready"); err == nil {
					_, _ = fmt.Sscanf(dir, "/proc/%d", &pid)
					return ""
				}
			}
		}
		return "it has no process"
	})
	return id, func() { _ = syscall.Kill(-pid, syscall.SIGUSR1) }
}

func (s *sandboxSite) logs(p *process, want string) {
	s.t.Helper()
	poll(s.t, upTimeout, "the log has "+want, func() string {
		if strings.Contains(p.log.String(), want) {
			return ""
		}
		return "it has: " + p.log.String()
	})
}

// TestKindsSandboxEnds: what becomes of a program whose worker has a reason to end.
func TestKindsSandboxEnds(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for name, left := range map[string]time.Duration{"SIGTERM": 0, "Spot, no time": 21 * time.Second, "Spot, in time": time.Hour} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSandboxSite(t)
			var noticed atomic.Bool
			metadata := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.Method == http.MethodPut:
					w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "600")
					fmt.Fprint(w, "token")
				case noticed.Load():
					fmt.Fprintf(w, `{"action":"terminate","time":%q}`, time.Now().Add(left).Format(time.RFC3339))
				default:
					http.NotFound(w, r)
				}
			}))
			defer metadata.Close()
			w := launch(t, "worker", s.as("worker", "env", "AWS_EC2_METADATA_DISABLED=false", "AWS_EC2_METADATA_SERVICE_ENDPOINT="+metadata.URL,
				binary, "worker", "--registered", "--spot-notice", "--cores", "1")...)
			id, finish := s.begin()
			next := s.submit("true")
			chain, _, err := s.alice.Enqueue(t.Context(), client.Bytes([]byte("x")), 100_000, client.EnqueueOptions{})
			if err != nil {
				t.Fatal(err)
			}
			s.within(upTimeout, chain, jobs.StateCompleted)
			want := jobs.StateQueued
			if noticed.Store(left > 0); left == 0 {
				w.signal(syscall.SIGTERM)
			} else if s.logs(w, "Spot notice"); left == time.Hour {
				pause(time.Second) // in which it must not be ended
				finish()
				want = jobs.StateCompleted
			}
			if code := w.wait(upTimeout); code != 0 {
				t.Errorf("exit code %d", code)
			}
			s.within(0, id, want)
			s.within(0, next, jobs.StateQueued)
		})
	}
}

// TestKindsSandboxIdle: the idle timeout counts from the end of a program.
func TestKindsSandboxIdle(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	s := newSandboxSite(t)
	first, second := s.submit("sleep 6"), s.submit("true")
	launch(t, "worker", s.as("worker", binary, "worker", "--registered", "--cores", "1", "--idle-timeout", "4s")...).wait(time.Minute)
	s.within(0, first, jobs.StateCompleted)
	s.within(0, second, jobs.StateCompleted)
}

// TestKindsSandboxForbidden: without namespaces a worker that is no instance warns, and does
// the jobs in which a client has no say.
func TestKindsSandboxForbidden(t *testing.T) {
	t.Parallel()
	s := newSandboxSite(t)
	w := launch(t, "worker", s.as("worker", "unshare", "-Ur", "sh", "-c", `echo 0 >/proc/sys/user/max_user_namespaces && exec "$@"`, "sh", binary, "worker", "--registered")...)
	s.logs(w, "cannot create a sandbox")
	if strings.Contains(w.log.String(), "this instance takes no programs") {
		t.Skip("this machine is an instance")
	}
	s.logs(w, "WITHOUT a sandbox")
	s.gives("script", "cat", "has no sandbox")
	for _, args := range [][]string{{"status", "--check"}, {"doctor"}} {
		p := command(t, s.as("operator", args...)...)
		if want := "without a sandbox on 1 worker: sysctl user.max_user_namespaces"; !strings.Contains(p.out.String(), want) {
			t.Errorf("%s printed %q, want %q in it", args, p.out.String(), want)
		}
	}
	s.register("plain", "#!/bin/sh\ncat\n")
	var out strings.Builder
	if _, err := s.alice.Run(t.Context(), client.Task{Kind: "plain", Input: client.Bytes([]byte("in"))}, &out); err != nil || out.String() != "in" {
		t.Errorf("a job with an input only: %q, %v", &out, err)
	}
}

// TestKindsSandboxRemoved: a job whose program is removed between lease and fetch waits again.
func TestKindsSandboxRemoved(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	s := newSandboxSite(t)
	id := s.submit("true")
	w := &client.Client{URLs: s.alice.URLs, CAFile: s.alice.CAFile, Token: s.tokens["worker"], Worker: "w"}
	defer w.Close()
	did, err := w.Work(t.Context(), "", client.WorkOptions{}, func(ctx context.Context, _ io.Reader, j client.Leased) (io.Reader, error) {
		command(t, s.as("operator", "program", "rm", "script")...)
		return nil, j.ReadFile(ctx, j.Files[0], io.Discard)
	})
	if !did {
		t.Fatalf("no job: %v", err)
	}
	s.within(0, id, jobs.StateQueued)
}
