package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
)

// runner runs 'workmanager run' in a directory, with its own state directory.
type runner struct{ dir, state string }

func (r *runner) command(args ...string) (*exec.Cmd, *bytes.Buffer, *bytes.Buffer) {
	cmd := exec.Command(binary, append([]string{"run"}, args...)...)
	cmd.Dir = r.dir
	cmd.Env = append(environment(), "XDG_STATE_HOME="+r.state)
	var out, log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &log
	return cmd, &out, &log
}

// The test kills runs and their node at random moments and repeats the command. In the end every
// output exists and is correct, and no partial file remains.
func TestRun_resumesAfterKill(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(17, uint64(os.Getpid())))
	const files = 30
	for kills := tier.Rounds(3, 25, 100); kills > 0; {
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
	tier.Long(t)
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
	poll(t, 20*time.Second, "a program runs", func() string {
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

// Two runs share a node that the first run hosts. When the first is killed, the second takes over
// and produces every output.
func TestRun_secondRunTakesOverNode(t *testing.T) {
	t.Parallel()
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	line := func(n int) []string {
		return []string{"--lines", "--jobs", "2", "--label", fmt.Sprint(n), "--", "sh", "-c", "sleep 0.05; echo $1 from " + fmt.Sprint(n), "x", "{}"}
	}
	var want, lines strings.Builder
	for i := range 40 {
		fmt.Fprintln(&lines, i)
		fmt.Fprintln(&want, i, "from 2")
	}
	first, _, firstLog := r.command(line(1)...)
	first.Stdin = strings.NewReader(lines.String())
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	poll(t, 20*time.Second, "the first has a node", func() string {
		if _, err := os.Stat(filepath.Join(r.state, "workmanager", "socket")); err != nil {
			return err.Error()
		}
		return ""
	})
	second, out, secondLog := r.command(line(2)...)
	second.Stdin = strings.NewReader(lines.String())
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	pause(300 * time.Millisecond) // usually mid-run; any timing must pass
	if err := first.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = first.Wait() // killed
	if err := second.Wait(); err != nil || out.String() != want.String() {
		t.Errorf("the other run: %v, %q\n%s\n%s", err, out, secondLog, firstLog)
	}
	again, out, log := r.command(line(1)...)
	again.Stdin = strings.NewReader(lines.String())
	if err := again.Run(); err != nil || out.String() != strings.ReplaceAll(want.String(), "from 2", "from 1") {
		t.Errorf("the first one again: %v, %q\n%s", err, out, log)
	}
}

// If nothing listens at the default address, 'job' and 'status' show the private node. The test
// uses a network namespace to guarantee that the address is free.
func TestRun_jobAndStatusFindPrivateNode(t *testing.T) {
	t.Parallel()
	need(t, true, "unshare", "ip", "bash")
	if out, err := exec.CommandContext(t.Context(), "unshare", "-n", "true").CombinedOutput(); err != nil {
		skip(t, "no network of its own can be had: %v: %s", err, out)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "some words"), []byte("a b c\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "unshare", "-n", "bash", "-ec",
		`ip link set lo up; "$0" run "some words" -- wc -w; "$0" job ls -o table; "$0" status -o table; "$0" job output --node @own "$("$0" job ls -o id)"`, binary)
	cmd.Dir, cmd.Env = dir, append(environment(), "XDG_STATE_HOME="+t.TempDir())
	out, err := cmd.CombinedOutput()
	for _, want := range []string{"\n3\n", "some words  wc    completed", "wc         0       0        0          1       0"} {
		if err != nil || !strings.Contains("\n"+string(out), want) {
			t.Fatalf("%v: no %q in\n%s", err, want, out)
		}
	}
}

// The private node's disk fills up during a run. The run exits with the reason, and the same
// command resumes once there is space.
func TestRun_diskFull(t *testing.T) {
	t.Parallel()
	canMount(t)
	ns := newNamespace(t)
	r := runner{dir: t.TempDir(), state: t.TempDir()}
	if err := ns.run("mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", r.state); err != nil {
		skip(t, "%v", err)
	}
	const lines = "1\n2\n3\n4\n5\n6\n7\n8\n"
	run := func() (string, string, error) {
		cmd, out, log := r.command("--lines", "--jobs", "1", "--retries", "1", "--", "sh", "-c", `echo $1; test $1 != 4 || test -e once || { touch once; cat /dev/zero >"$XDG_STATE_HOME/fill"; }`, "x", "{}")
		enter := ns.enter()
		path, err := exec.LookPath(enter[0])
		if err != nil {
			t.Fatal(err)
		}
		cmd.Path, cmd.Args = path, append(enter, append([]string{"env", "-C", r.dir, binary}, cmd.Args[1:]...)...)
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
	poll(t, 10*time.Second, "the first line is done", func() string {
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
