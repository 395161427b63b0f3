//go:build linux

package e2e

import (
	"bytes"
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/client"
)

// Two clients each have a worker that accepts any kind. Each client's jobs run with the programs
// that it attached, and neither client can access the other's data.
func TestProgramJobs_clientsAreIsolated(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "sh")
	n, keys, clients := harness.StartClosedNode(t, "alice", "bob")
	var workers []*harness.Process
	for name, c := range clients {
		workers = append(workers, harness.Launch(t, name+"'s worker", "env", "WORKMANAGER_TOKEN="+c.Token, "SECRET=of the worker", harness.Binary, "worker", "--programs",
			"--node", c.URLs[0], "--ca", filepath.Join(keys, "ca.crt"), "--name", name+"s", "--cores", "2", "--log-format", "text"))
	}
	upload := func(c *client.Client, path, text string) client.TaskFile {
		t.Helper()
		content, err := c.Upload(t.Context(), client.Bytes([]byte(text)))
		if err != nil {
			t.Fatal(err)
		}
		return client.TaskFile{Path: path, Sum: content.Sum, Executable: strings.HasPrefix(text, "#!")}
	}
	run := func(c *client.Client, task client.Task) (string, error) {
		var out bytes.Buffer
		task.Run = "tools"
		_, err := c.Run(t.Context(), task, &out)
		return out.String(), err
	}

	// Both have a program with the same name, which prints what it can see.
	var tools []client.TaskFile
	for name, c := range clients {
		script := "#!/bin/sh\necho of " + name + " \"$@\" $GIVEN; cat - data/words; env | grep -c -e SECRET -e TOKEN; ls | tr '\\n' ' '\n" +
			"echo changed >> data/words; echo '#' >> bin/tool; exit 0\n"
		tool, words := upload(c, "bin/tool", script), upload(c, "data/words", strings.Repeat("x", 5000)+"\n")
		tools = append(tools, tool)
		for try := range 2 { // the first attempt's changes must not leak
			got, err := run(c, client.Task{
				Kind: "tell", Program: "bin/tool", Args: []string{"a b", fmt.Sprint(try)}, Env: map[string]string{"GIVEN": "given"},
				Files: []client.TaskFile{tool, words}, Input: client.Bytes([]byte("input\n")), Retries: -1,
			})
			if want := fmt.Sprintf("of %s a b %d given\ninput\n%s\n0\nbin data ", name, try, strings.Repeat("x", 5000)); err != nil || got != want {
				t.Errorf("%s's program, run %d: %.60q (%d bytes), %v, want %.60q (%d)", name, try+1, got, len(got), err, want, len(want))
			}
		}
	}
	for i, c := range []*client.Client{clients["alice"], clients["bob"]} {
		for _, tool := range tools {
			_, err := c.Submit(t.Context(), client.Task{Kind: "wait", Files: []client.TaskFile{tool}, Needs: client.Needs{Cores: 9}})
			if err != nil && jobs.CodeOf(err) != jobs.CodeNotUploaded {
				t.Error(err)
			}
			if err == nil {
				i += 10
			}
		}
		if i/10 != 1 {
			t.Errorf("a client may name %d of the two programs, want its own only", i/10)
		}
	}

	alice := clients["alice"]
	script := func(text string) client.Task {
		return client.Task{Kind: "s", Files: []client.TaskFile{upload(alice, "s", "#!/bin/sh\n"+text)}, Retries: -1}
	}
	for name, c := range map[string]struct {
		task client.Task
		why  string
	}{
		"a program of the machine":   {client.Task{Kind: "echo", Args: []string{"-n"}}, ""},
		"one that is not there":      {client.Task{Kind: "k", Program: "no-such-program", Retries: -1}, "there is no program no-such-program on the PATH of worker alices"},
		"one that fails":             {script("echo no codec >&2; exit 3"), "exit 3: no codec"},
		"one without an interpreter": {client.Task{Kind: "s", Files: []client.TaskFile{upload(alice, "s", "#!/no/such\n")}, Retries: -1}, "interpreter"},
	} {
		if got, err := run(alice, c.task); got != "" || (err == nil) != (c.why == "") || err != nil && !strings.Contains(err.Error(), c.why) {
			t.Errorf("%s: %q, %v, want %q", name, got, err, c.why)
		}
	}
	slow := script("trap 'exit 0' TERM; sleep 60 & wait")
	slow.Needs.Timeout = 300 * time.Millisecond
	if _, err := run(alice, slow); err == nil || !strings.Contains(err.Error(), "ended after its limit of 300ms") {
		t.Errorf("a program that takes too long: %v", err)
	}

	other := map[string]string{"amd64": "arm64"}[runtime.GOARCH]
	if other == "" {
		other = "amd64"
	}
	for _, c := range []struct {
		needs client.Needs
		why   string
	}{
		{client.Needs{Arch: other}, "needs the " + other + " architecture, which no worker has"},
		{client.Needs{Cores: 3}, "needs 3 cores, and the largest worker has 2"},
	} {
		v, err := alice.Submit(t.Context(), client.Task{Kind: "echo", Run: "tools", Needs: c.needs})
		if err != nil {
			t.Fatal(err)
		}
		if v, err = alice.Job(t.Context(), v.ID, time.Second); err != nil || v.Ended() || v.Leased {
			t.Errorf("a job that needs %+v: %v, %v, want it to wait", c.needs, v.State(), err)
		}
		if e, err := alice.Explain(t.Context(), v.ID); err != nil || !strings.Contains(e.Text, c.why) {
			t.Errorf("explain: %q, %v, want %q", e.Text, err, c.why)
		}
	}

	// An application's job names a handler, so the worker must not run the program of that name.
	v, err := alice.Submit(t.Context(), client.Task{Kind: "true"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := run(alice, client.Task{Kind: "true"}); err != nil {
		t.Errorf("a later job of a run: %v", err)
	}
	if e, err := alice.Explain(t.Context(), v.ID); err != nil || !strings.Contains(fmt.Sprint(e.Reasons), "'workmanager worker --kind true'") {
		t.Errorf("a job without a run: %+v, %v, want it to wait for another worker", e, err)
	}

	for _, w := range workers {
		w.Signal(syscall.SIGTERM)
		if code := w.Wait(harness.DownTimeout); code != 0 {
			t.Errorf("%s ended with exit code %d: %s", w.Name, code, w.Log.String())
		}
	}
	n.Stop()
}

// A worker for one kind runs only the program of that name, with the job's arguments.
func TestProgramJobs_workerRunsOnlyItsKind(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, false, "printf")
	_, keys, clients := harness.StartClosedNode(t, "alice")
	c := clients["alice"]
	harness.Launch(t, "worker", "env", "WORKMANAGER_TOKEN="+c.Token, harness.Binary, "worker", "--kind", "printf", "--node", c.URLs[0], "--ca", filepath.Join(keys, "ca.crt"), "--name", "w1", "--cores", "1")
	var out bytes.Buffer
	if _, err := c.Run(t.Context(), client.Task{Kind: "printf", Args: []string{"<%s>", "a", "b c"}}, &out); err != nil || out.String() != "<a><b c>" {
		t.Errorf("printf: %q, %v", out.String(), err)
	}
	if _, err := c.Run(t.Context(), client.Task{Kind: "printf", Program: "sh", Args: []string{"-c", "echo x"}, Retries: -1}, &out); err == nil || !strings.Contains(err.Error(), "runs printf only") {
		t.Errorf("another program: %v", err)
	}
	v, err := c.Submit(t.Context(), client.Task{Kind: "sh"})
	if err != nil {
		t.Fatal(err)
	}
	if e, err := c.Explain(t.Context(), v.ID); err != nil || !strings.Contains(e.Text, "no worker offers sh") {
		t.Errorf("explain: %q, %v", e.Text, err)
	}
}
