//go:build linux

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
)

// runner runs 'workmanager run' in a directory, with its own state directory.
type runner struct{ dir, state string }

func (r *runner) command(args ...string) (*exec.Cmd, *bytes.Buffer, *bytes.Buffer) {
	cmd := exec.Command(harness.Binary, append([]string{"run"}, args...)...)
	cmd.Dir = r.dir
	cmd.Env = append(harness.Environment(), "XDG_STATE_HOME="+r.state)
	var out, log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &log
	return cmd, &out, &log
}

// The test kills runs at random moments and repeats the command. In the end every
// output exists and is correct, and no partial file remains.
//
// Guarantee: run.
func TestRun_resumesAfterKill(t *testing.T) {
	t.Parallel()
	rng := harness.Random(t)
	const files = 30
	for kills := tier.Repeats(3, 100); kills > 0; {
		r := runner{dir: t.TempDir(), state: t.TempDir()}
		var names []string
		for i := range files {
			name := fmt.Sprintf("f %d.txt", i)
			text := strings.Repeat(fmt.Sprintf("input %d of %d\n", i, rng.Uint64()), 1+i*i)
			if err := os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			names = append(names, name)
		}
		args := append(names, "--out", "out/{/.}.up", "--", "sh", "-c", "sleep 0.02; tr a-z A-Z")
		for {
			cmd, _, log := r.command(args...)
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			timer := time.AfterFunc(time.Duration(20+rng.IntN(400))*time.Millisecond, func() { _ = cmd.Process.Signal(syscall.SIGKILL) }) // may have exited
			if kills == 0 {                                                                                                               // on a busy machine, the run would rarely finish between two kills
				timer.Stop()
			}
			err := cmd.Wait()
			timer.Stop()
			if err == nil {
				break
			}
			if status, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); !ok || !status.Signaled() {
				t.Fatalf("%v\n%s", err, log)
			}
			kills = max(kills-1, 0)
		}
		for _, name := range names {
			in, err := os.ReadFile(filepath.Join(r.dir, name))
			if err != nil {
				t.Fatal(err)
			}
			out, err := os.ReadFile(filepath.Join(r.dir, "out", strings.TrimSuffix(name, ".txt")+".up"))
			if err != nil || string(out) != strings.ToUpper(string(in)) {
				t.Errorf("%s: %d bytes, want %d (%v)", name, len(out), len(in), err)
			}
		}
		if got, err := os.ReadDir(filepath.Join(r.dir, "out")); err != nil || len(got) != files {
			t.Errorf("%d files in the folder of the outputs, want %d (%v): %v", len(got), files, err, got)
		}
	}
}

// The leases of a killed run with a key expire within seconds, and the same command then takes the
// jobs immediately.
func TestRun_leasesOfKilledRunExpire(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	line := func() (*exec.Cmd, *bytes.Buffer, *bytes.Buffer) {
		cmd, out, log := r.command("--lines", "--key", "daily", "--", "sh", "-c", "touch begun; test -e free || sleep 600; echo $1", "sh", "{}")
		cmd.Stdin = strings.NewReader("1\n2\n3\n")
		return cmd, out, log
	}
	first, _, _ := line()
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	harness.Poll(t, 20*time.Second, "a program runs", func() string {
		if _, err := os.Stat(filepath.Join(r.dir, "begun")); err != nil {
			return err.Error()
		}
		return ""
	})
	if err := errors.Join(first.Process.Kill(), os.WriteFile(filepath.Join(r.dir, "free"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	_ = first.Wait() // killed
	again, out, log := line()
	began := time.Now()
	if err := again.Run(); err != nil || out.String() != "1\n2\n3\n" || time.Since(began) > 30*time.Second {
		t.Errorf("%v after %v, %q\n%s", err, time.Since(began), out, log)
	}
}

// Runs share no process and no lock, and none of them starts a node.
//
// Guarantee: run.
func TestRun_stoppedRunDelaysNoOtherRun(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	r.write(t, "a", "b")
	command := []string{"--", "sh", "-c", `echo {} >>log; until test {} != a || test -e free; do sleep 0.02; done; cat {}`}
	stopped := harness.Launch(t, "run", slices.Concat([]string{"env", "-C", r.dir, "XDG_STATE_HOME=" + r.state, harness.Binary, "run", "a"}, command)...)
	harness.Poll(t, 20*time.Second, "the first run has started its job", func() string {
		if got := r.logLines(); got != "a" {
			return "started: " + got
		}
		return ""
	})
	stopped.Signal(syscall.SIGSTOP)
	for _, args := range [][]string{append([]string{"b"}, command...), {"b", "--", "cat"}} {
		other, out, log := r.command(args...)
		timer := time.AfterFunc(time.Minute, func() { _ = other.Process.Kill() }) // ends a hang
		if err := other.Run(); err != nil || out.String() != "b\n" {
			t.Errorf("%q beside a stopped run: %v, %q\n%s", args, err, out, log)
		}
		timer.Stop()
	}
	r.write(t, "free")
	stopped.Signal(syscall.SIGCONT)
	if code := stopped.Wait(harness.DownTimeout); code != 0 || stopped.Out.String() != "a\n" {
		t.Errorf("the stopped run exited with %d: %q\n%s", code, &stopped.Out, &stopped.Log)
	}
	if _, err := os.Stat(filepath.Join(r.state, "workmanager", "node")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a run has started the private node: %v", err)
	}
}

// Each invocation has a host name of its own, and every lock succeeds, as on NFS mounted with local_lock.
//
// Guarantee: run.
func TestRun_hostsWithLocalLocksRunEachJobOnce(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	harness.Need(t, true, "unshare", "strace", "hostname")
	if out, err := exec.Command("unshare", "-u", "strace", "-o", os.DevNull, "true").CombinedOutput(); err != nil {
		t.Skipf("unsupported: no host name of its own can be had: %v: %s", err, out)
	}
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	const count = 60
	// The jobs wait until all hosts have started one, which shows that no host waits for another.
	const job = `echo {} >>log; true >"on-$(hostname)"; until test $(ls on-* | wc -l) = 3; do sleep 0.02; done; echo {}`
	const host = `hostname $1; seq $2 | exec strace -f --seccomp-bpf -o /dev/null -e trace=flock -e inject=flock:retval=0 "$0" run -q -j 2 --key k --lines -- sh -c "$3" >$1.out`
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `for h in h1 h2 h3; do timeout 120 unshare -u sh -c "$1" "$0" $h $2 "$3" & done; wait; cat h?.out | wc -l`,
		harness.Binary, host, fmt.Sprint(count), job)
	cmd.Dir, cmd.Env = r.dir, append(harness.Environment(), "XDG_STATE_HOME="+r.state)
	out, err := cmd.CombinedOutput()
	if started := strings.Split(r.logLines(), ","); err != nil || strings.TrimSpace(string(out)) != fmt.Sprint(3*count) || len(started) != count {
		t.Errorf("%v: %s\nstarted %d of %d jobs: %s", err, out, len(started), count, started)
	}
}

// The state directory has room for neither the outputs nor, later, the records.
//
// Guarantee: run.
func TestParallel_fullStateDirectoryLosesNoOutput(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	canMount(t)
	ns, state := newNamespace(t), t.TempDir()
	if err := ns.run("mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", state); err != nil {
		t.Skipf("unsupported: %v", err)
	}
	for _, before := range []string{":", `head -c 2M /dev/zero >"$XDG_STATE_HOME/fill" 2>/dev/null`} {
		script := before + `; "$0" parallel -k -j2 'head -c 3000000 /dev/zero #' ::: 1 2 3 4 | wc -c`
		argv := append(ns.enter(), "env", "XDG_STATE_HOME="+state, "TMPDIR="+t.TempDir(), "sh", "-c", script, harness.Binary)
		cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
		var log bytes.Buffer
		cmd.Env, cmd.Stderr = harness.Environment(), &log
		out, err := cmd.Output()
		if err != nil || strings.TrimSpace(string(out)) != "12000000" || strings.Count(log.String(), "continuing without a record") != 1 {
			t.Errorf("after %q: %v, %s bytes\n%s", before, err, out, &log)
		}
	}
}

func TestRun_stopsIfALargeOutputFillsTheStateDirectory(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	canMount(t)
	ns, state := newNamespace(t), t.TempDir()
	if err := ns.run("mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", state); err != nil {
		t.Skipf("unsupported: %v", err)
	}
	r := runner{dir: t.TempDir()}
	r.write(t, "a", "b")
	err := ns.run("env", "-C", r.dir, "XDG_STATE_HOME="+state, harness.Binary, "run", "-j1", "a", "b", "--", "sh", "-c", "echo {} >>log; seq 1000000")
	if err == nil || !strings.Contains(err.Error(), "the disk is full") || r.logLines() != "a" {
		t.Errorf("started %s, and got %v", r.logLines(), err)
	}
}

func TestRun_historyIsKeptUnlessTurnedOff(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for value, wantsCopy := range map[string]bool{"": true, "0": false} {
		r := runner{dir: t.TempDir(), state: t.TempDir()}
		r.write(t, "a")
		cmd, _, log := r.command("a", "--", "echo", "s3cret", "{}")
		cmd.Env = append(cmd.Env, "WORKMANAGER_HISTORY="+value)
		if err := cmd.Run(); err != nil || log.Len() > 0 {
			t.Fatalf("%v\n%s", err, log)
		}
		if hasCopy := exec.Command("grep", "-rq", "s3cret", r.state).Run() == nil; hasCopy != wantsCopy {
			t.Errorf("WORKMANAGER_HISTORY=%s: the state directory has the argument: %t", value, hasCopy)
		}
	}
}

// If nothing listens at the default address, 'job' and 'status' show the private node. The test
// uses a network namespace to guarantee that the address is free.
func TestRun_jobAndStatusFindPrivateNode(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	harness.Need(t, true, "unshare", "ip", "bash")
	if out, err := exec.CommandContext(t.Context(), "unshare", "-n", "true").CombinedOutput(); err != nil {
		t.Skipf("unsupported: no network of its own can be had: %v: %s", err, out)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "some words"), []byte("a b c\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "unshare", "-n", "bash", "-ec",
		`ip link set lo up; "$0" run "some words" -- wc -w; "$0" job ls -o table; "$0" status -o table; "$0" job output --node @own "$("$0" job ls -o id)"`, harness.Binary)
	cmd.Dir, cmd.Env = dir, append(harness.Environment(), "XDG_STATE_HOME="+t.TempDir())
	out, err := cmd.CombinedOutput()
	for _, want := range []string{"\n3\n", "some words  wc    completed", "wc                 0        0        0          1       0"} {
		if err != nil || !strings.Contains("\n"+string(out), want) {
			t.Fatalf("%v: no %q in\n%s", err, want, out)
		}
	}
}

// The state directory fills up during a run. The run exits with the reason, and the same
// command resumes once there is space.
func TestRun_diskFull(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	canMount(t)
	ns := newNamespace(t)
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	if err := ns.run("mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", r.state); err != nil {
		t.Skipf("unsupported: %v", err)
	}
	const lines = "1\n2\n3\n4\n5\n6\n7\n8\n"
	run := func() (string, string, error) {
		cmd, out, log := r.command("--lines", "--resume", "--jobs", "1", "--retries", "1", "--", "sh", "-c", `echo $1; test $1 != 4 || test -e once || { touch once; head -c 9M /dev/zero >"$XDG_STATE_HOME/fill"; }`, "x", "{}")
		enter := ns.enter()
		path, err := exec.LookPath(enter[0])
		if err != nil {
			t.Fatal(err)
		}
		cmd.Path, cmd.Args = path, append(enter, append([]string{"env", "-C", r.dir, harness.Binary}, cmd.Args[1:]...)...)
		cmd.Stdin = strings.NewReader(lines)
		timer := time.AfterFunc(20*time.Second, func() { _ = cmd.Process.Kill() }) // may have exited
		defer timer.Stop()
		err = cmd.Run()
		return out.String(), log.String(), err
	}
	out, log, err := run()
	inOrder := slices.IsSorted(strings.Fields(out)) && !strings.Contains(out, "4") // any subset of the jobs may have failed
	if err == nil || !inOrder || !strings.Contains(log, "the disk is full") {
		t.Errorf("with a full disk: %v, %q\n%s", err, out, log)
	}
	if err := ns.run("rm", filepath.Join(r.state, "fill")); err != nil {
		t.Fatal(err)
	}
	if out, log, err := run(); err != nil || out != lines {
		t.Errorf("with room again: %v, %q\n%s", err, out, log)
	}
}

func TestRun_interruptWhileReadingInput(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	cmd, _, log := r.command("--lines", "--", "touch", "{}")
	lines, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	timer := time.AfterFunc(20*time.Second, func() { _ = cmd.Process.Kill() }) // may have exited
	defer timer.Stop()
	if _, err := fmt.Fprintln(lines, "1"); err != nil { // shorter than a byte order mark
		t.Fatal(err)
	}
	harness.Poll(t, 10*time.Second, "the first line is done", func() string {
		if _, err := os.Stat(filepath.Join(r.dir, "1")); err != nil {
			return err.Error()
		}
		return ""
	})
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // the exit code is checked below
	if code := cmd.ProcessState.ExitCode(); code != 130 {
		t.Errorf("exit code %d, want 130\n%s", code, log)
	}
}
