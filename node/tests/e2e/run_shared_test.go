//go:build linux

package e2e

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

// Two machines start the same run on one node, as cron would. Each job runs once and both machines
// get every output, even if one machine dies.
func TestRun_twoMachinesShareOneRun(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	keys := filepath.Join(t.TempDir(), "keys")
	made := harness.InitKeys(t, keys)
	addr := jobstest.ReserveAddr(t)
	n := &harness.Node{Addr: addr, Dir: t.TempDir(), HTTP: harness.TLSClient(t, keys)}
	n.Process = harness.Launch(t, "node", harness.Binary, "node", "--keys", filepath.Join(keys, "a"), "--listen", addr, "--gossip", "",
		"--data-dir", n.Dir, "--workers", "0", "--log-format", "text")
	harness.Poll(t, harness.UpTimeout, "the node serves", func() string { return n.Answers("", "GET", "/readyz", 200) })

	dir, log := t.TempDir(), filepath.Join(t.TempDir(), "log") // one directory, as on a network file system
	const files = 24
	var names []string
	want := ""
	for i := range files {
		name := fmt.Sprintf("f%02d.txt", i)
		if err := os.WriteFile(filepath.Join(dir, name), []byte(name+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		names = append(names, name)
		want += strings.ToUpper(name) + "\n"
	}
	machine := func(args ...string) (start func(), wait func() (string, string, error), kill func()) {
		r := runner{dir: dir, state: t.TempDir()}
		cmd, out, said := r.command(append([]string{"--node", "https://" + addr, "--ca", filepath.Join(keys, "ca.crt"), "--token", made.Tokens["client"], "--jobs", "2"}, args...)...)
		return func() {
				if err := cmd.Start(); err != nil {
					t.Fatal(err)
				}
			}, func() (string, string, error) {
				err := cmd.Wait()
				return out.String(), said.String(), err
			}, func() { _ = cmd.Process.Kill() } // may have exited
	}
	script := "read name; echo $name >>" + log + "; sleep 0.1; echo $name | tr a-z A-Z"
	line := append([]string{"--key", "report-2026-12-24"}, append(names, "--", "sh", "-c", script)...)

	begin, end, _ := machine(line...)
	dies, died, kill := machine(line...)
	begin()
	dies()
	harness.Pause(500 * time.Millisecond) // usually mid-run; any timing must pass
	kill()
	_, _, _ = died() // killed or finished
	if out, said, err := end(); err != nil || out != want {
		t.Errorf("the machine that lives: %v, %q\n%s", err, out, said)
	}
	// Much later, a third machine gets all outputs without running a program.
	did, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	if runs := strings.Count(string(did), "\n"); runs < files || runs > files+4 { // two jobs were running on the dead machine, and two outputs were in transit
		t.Errorf("%d programs ran for %d jobs", runs, files)
	}
	begin, end, _ = machine(line...)
	begin()
	if out, said, err := end(); err != nil || out != want {
		t.Errorf("the run again: %v, %q\n%s", err, out, said)
	}
	if now, err := os.ReadFile(log); err != nil || string(now) != string(did) {
		t.Errorf("the run again did something: %v", err)
	}

	// One process submits and exits; the same command then runs and collects the jobs.
	line = append(names, "--", "sed", "s/f/F/")
	begin, end, _ = machine(append([]string{"--detach"}, line...)...)
	begin()
	if out, said, err := end(); err != nil || strings.Count(out, "\n") != files {
		t.Errorf("--detach: %v, %q\n%s", err, out, said)
	}
	n.Stop()
}

// A run reports jobs that remote workers cannot execute. If the node is down for longer than the
// client retries, the run waits and resumes.
func TestRun_remoteWorkersAndNodeOutage(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	n, keys, clients := harness.StartClosedNode(t, "alice")
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	line := func(args ...string) (*exec.Cmd, *bytes.Buffer, *bytes.Buffer) {
		return r.command(append([]string{"--node", "https://" + n.Addr, "--ca", filepath.Join(keys, "ca.crt"), "--token", clients["alice"].Token}, args...)...)
	}
	// Anything that cannot be uploaded is reported, never silently replaced.
	for _, name := range []string{"tool", "\xff", "a,b"} {
		if err := os.WriteFile(filepath.Join(r.dir, name), []byte("#!/bin/sh\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for why, args := range map[string][]string{
		"cannot upload the program ./tool: not an executable file": {"tool", "--elsewhere", "--", "./tool"},
		"FAILED \uFFFD: cannot run on a worker: the name":          {"\xff", "--elsewhere", "--", "cat", "{}"},
	} {
		if cmd, _, log := line(args...); cmd.Run() == nil || !strings.Contains(log.String(), why) {
			t.Errorf("%q: no %q in %s", args, why, log)
		}
	}
	// A directory named in the command exists on the worker if --with has uploaded it.
	if err := os.Mkdir(filepath.Join(r.dir, "lib"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(r.dir, "lib", "words"), []byte("words\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	harness.Launch(t, "worker", "env", "WORKMANAGER_TOKEN="+clients["alice"].Token, harness.Binary, "worker", "--programs",
		"--node", "https://"+n.Addr, "--ca", filepath.Join(keys, "ca.crt"), "--cores", "1", "--log-format", "text")
	if cmd, out, log := line("tool", "--elsewhere", "--with", "lib", "--", "ls", "lib"); cmd.Run() != nil || out.String() != "words\n" || !strings.Contains(log.String(), "uploaded for workers: lib/words\n") {
		t.Errorf("a folder: %s%s", out, log)
	}
	if cmd, out, log := line("--lines", "lib/words", "--elsewhere", "--", "cat"); cmd.Run() != nil || out.String() != "words\n" {
		t.Errorf("a line as the input: %s%s", out, log)
	}
	if cmd, _, log := line("tool", "--elsewhere", "--max-output", "5", "--", "cat"); cmd.Run() == nil || !strings.Contains(log.String(), "more than 5 bytes") {
		t.Errorf("a large output: %s", log)
	}
	cmd, out, log := line("tool", "--detach", "--with", "a,b", "--", "sleep", "600")
	if cmd.Run() != nil || strings.Count(out.String(), "\n") != 1 {
		t.Errorf("--detach: %s%s", out, log)
	}
	if id, err := jobs.ParseID(strings.TrimSpace(out.String())); err != nil {
		t.Error(err)
	} else if _, err := clients["alice"].Cancel(t.Context(), id, false, jobs.AckDefault); err != nil {
		t.Error(err)
	}
	if cmd, _, log := line("tool", "--elsewhere", "--with", "a,b", "--", "sleep", "600"); cmd.Run() == nil || !strings.Contains(log.String(), "the job was cancelled; --fresh") {
		t.Errorf("after a cancel: %s", log)
	}
	if cmd, out, log := line("tool", "--detach", "--kind", "ocr"); cmd.Run() != nil || strings.Count(out.String(), "\n") != 1 {
		t.Errorf("without a command: %s%s", out, log)
	}

	cmd, out, log = line("--lines", "--", "sh", "-c", "sleep 0.1; echo $1", "sh", "{}")
	var lines strings.Builder
	for i := range 30 {
		fmt.Fprintln(&lines, i)
	}
	cmd.Stdin = strings.NewReader(lines.String())
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	harness.Poll(t, 30*time.Second, "the run has submitted a job", func() string {
		if list, _, err := clients["alice"].Find(t.Context(), client.Search{JobFilter: api.JobFilter{Kind: "sh"}}); err != nil || len(list.Jobs) == 0 {
			return fmt.Sprint("none is listed: ", err)
		}
		return ""
	})
	n.Kill()
	harness.Pause(5 * time.Second) // the length of the outage
	n.Process = harness.Launch(t, "node", harness.Binary, "node", "--keys", filepath.Join(keys, "a"), "--listen", n.Addr, "--gossip", "",
		"--data-dir", n.Dir, "--workers", "0", "--log-format", "text")
	if err := cmd.Wait(); err != nil || out.String() != lines.String() {
		t.Errorf("%v, %q\n%s", err, out, log)
	}
	n.Stop()
}
