package e2e

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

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
			s.gives("odd", "", `"/usr/bin/no-such-shell", is not on this machine`)
		})
	}
}
