package command

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
)

// sandboxed returns the command for a bash script, with small limits and an attached file "sent".
func sandboxed(t testing.TB, script string) Command {
	t.Helper()
	if out, err := exec.Command("unshare", "-Urpnmf", "--mount-proc", "/bin/bash", "-c", ":").CombinedOutput(); err != nil {
		t.Skipf("unsupported: namespaces are not allowed here: %v: %s", err, out)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "sent"), []byte("along\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	stdin, err := createUnnamed(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stdin.Close() })
	return Command{Path: "/bin/bash", Args: []string{"bash", "-c", script}, Env: []string{"PATH=" + SandboxPath}, Dir: dir, Stdin: stdin,
		Sandbox: &Sandbox{Cores: 1, Memory: 32 << 20, Processes: 16}}
}

func TestSandbox(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Setenv("SECRET", "of the worker")
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	for _, row := range []struct{ name, script, want string }{
		{"its files", "mv sent /tmp/x && cat /tmp/x >y && cat y >/dev/stdout; exit 3", "along\nexit 3"},
		{"other files", "test -e " + t.TempDir() + " -o -e /run -o -e /home -o -e /etc/shadow", "exit 1"},
		{"writable", `while read _ at _ how _; do [[ $how = rw* ]] && echo $at; done </proc/mounts | sort`, "/dev/shm\n/job\n/tmp\n"},
		{"network", fmt.Sprintf(": </dev/tcp/127.0.0.1/%d", server.Addr().(*net.TCPAddr).Port), "exit 1"},
		{"privileges", `id -un; grep -c '^Cap.*0000000000000000' /proc/self/status; unshare -U true`, "nobody\n5\nexit 1"},
		{"process 1", "cat /proc/1/environ", "exit 1"},
		{"inherited", "echo $SECRET; ls /proc/self/fd", "\n0\n1\n2\n3\n"},
		{"cores", "taskset ffff nproc", "1\n"},
		{"signal", "kill -SEGV $$", "ended by signal segmentation fault"},
		{"a child stays", "setsid sleep 600 & echo left", "left\n"},
		{"memory", "for i in 1 2 3 4; do dd if=/dev/zero bs=12M count=1 | sleep 600 & done; wait", "exceeded its limit of 32 MiB of memory"},
		{"shared pages", "printf -v x %6000000s; for i in {1..6}; do (sleep .3; :) & done; wait; echo fits", "fits\n"},
		{"disk", "head -c 64M /dev/zero >/tmp/x", "exceeded its limit of 32 MiB of memory by writing files"},
		{"input", "head -c 40M /dev/zero >&0", "exceeded its limit of 32 MiB of memory by writing files"},
		{"forks", "for i in {1..100}; do sleep 600 & done; wait", "exceeded its limit of 16 processes and threads"},
		{"the kernel's limits", "ulimit -Hu; cat /proc/self/oom_score_adj", "48\n1000\n"},
	} {
		t.Run(row.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			got, err := (&Runner{ChildWait: time.Millisecond}).Capture(ctx, sandboxed(t, row.script), testLimits)
			if err != nil {
				t.Fatal(err)
			}
			why, _, _ := strings.Cut(got.Exit.Failure(), " (")
			if out := string(got.Output.Bytes) + why; out != row.want {
				t.Errorf("got %q, want %q; stderr: %s", out, row.want, got.Stderr)
			}
		})
	}
}

func TestSandbox_cancelSendsTermThenKill(t *testing.T) {
	for trap, grace := range map[string]time.Duration{"exit 7": time.Minute, "": time.Millisecond} {
		c := sandboxed(t, "trap '"+trap+"' TERM; sleep 600 & echo >&2; wait")
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		c.Grace, c.CopyStderr = grace, writerFunc(func([]byte) { stop() })
		got, err := new(Runner).Capture(ctx, c, testLimits)
		e := got.Exit
		if err != nil || !e.Stopped || (e.Code == 7) != (trap != "") || (e.Signal == syscall.SIGKILL) != (trap == "") {
			t.Errorf("with the trap %q: %+v, %v", trap, e, err)
		}
	}
}

// Between fork and exec, the process of another sandbox has a copy of this program's pipes.
func TestSandbox_pipeThatIsOpenOutsideIsNoSurvivor(t *testing.T) {
	c := sandboxed(t, "readlink -n /proc/self/fd/1")
	isHeld := false
	c.CopyStdout = writerFunc(func(pipe []byte) {
		descriptors, _ := filepath.Glob("/proc/self/fd/*")
		for _, path := range descriptors {
			if target, _ := os.Readlink(path); target != string(pipe) {
				continue
			}
			if writer, err := os.OpenFile(path, os.O_WRONLY, 0); err == nil {
				t.Cleanup(func() { writer.Close() })
				isHeld = true
			}
		}
	})

	got, err := new(Runner).Capture(t.Context(), c, testLimits)
	if err != nil || !isHeld {
		t.Fatalf("got %v, and the pipe is held: %t", err, isHeld)
	}
	if got.Exit.HasSurvivor {
		t.Error("got a survivor, want none")
	}
}

func TestCapture_noGraceSendsNoTerm(t *testing.T) {
	for name, command := range map[string]func(testing.TB, string) Command{"plain": script, "sandboxed": sandboxed} {
		t.Run(name, func(t *testing.T) {
			var r Runner
			defer r.Close()
			c := command(t, "sleep 600 & echo >&2; wait; echo survived")
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			c.Grace = NoGrace
			c.CopyStderr = writerFunc(func([]byte) { stop() })
			got, err := r.Capture(ctx, c, testLimits)
			if err != nil || got.Exit.Signal != syscall.SIGKILL || len(got.Output.Bytes) > 0 {
				t.Errorf("got %+v, %v; want SIGKILL and no output", got, err)
			}
		})
	}
}

func TestSandbox_waitsForChildrenAndListsChanges(t *testing.T) {
	c := sandboxed(t, `(while kill -0 $$; do :; done 2>/dev/null; echo late; echo ALONG >sent; mkdir new) &`)
	c.ListChanges = true
	got, err := new(Runner).Capture(t.Context(), c, testLimits)
	if err != nil || string(got.Output.Bytes) != "late\n" || !slices.Equal(got.Exit.Changed, []string{"new/", "sent"}) {
		t.Errorf("got %+v, %v", got, err)
	}
	got, err = (&Runner{ChildWait: time.Millisecond}).Capture(t.Context(), sandboxed(t, "setsid sleep 600 &"), testLimits)
	if err != nil || len(got.Exit.Killed) != 1 || got.Exit.Failure() != "" {
		t.Errorf("a daemon: got %+v, %v", got.Exit, err)
	}
}

func TestSandbox_waitsForAChildThatKeepsForking(t *testing.T) {
	const lines = 300
	c := sandboxed(t, fmt.Sprintf(`relay() { [ $1 = 0 ] || { echo; relay $(($1 - 1)) & }; }; relay %d`, lines))
	c.Path, c.Args[0] = "/bin/sh", "sh" // forks faster than bash
	c.Sandbox.Processes = 2 * lines     // zombies count
	c.Sandbox.Memory = 1 << 30

	for range 5 {
		got, err := (&Runner{ChildWait: time.Hour}).Capture(t.Context(), c, testLimits)
		if err != nil || got.Output.Size() != lines {
			t.Fatalf("got %+v, %v; want %d empty lines", got, err, lines)
		}
	}
}

func TestCapture_reportsAChildThatHoldsStdout(t *testing.T) {
	commands := map[string]func(*testing.T, string) Command{
		"plain":   func(t *testing.T, text string) Command { return script(t, text) },
		"sandbox": func(t *testing.T, text string) Command { return sandboxed(t, text) },
	}
	isStdoutHeld := map[string]bool{
		"":                true,
		"2>/dev/null":     true,
		"2>&1 >/dev/null": true, // the child's stderr is the program's stdout
		"3>&1 >/dev/null": true,
		">/dev/null":      false,
		">&2":             false,
		">/dev/null 2>&1": false,
	}

	for name, newCommand := range commands {
		t.Run(name, func(t *testing.T) {
			r := Runner{ChildWait: time.Millisecond, Exclusive: true}
			defer r.Close()
			for redirection, want := range isStdoutHeld {
				for _, child := range []string{"sleep 600 &", "setsid sleep 600 &", "(sleep 600 | cat) &"} {
					text := "exec " + redirection + "; " + child
					got, err := r.Capture(t.Context(), newCommand(t, text), testLimits)
					if err != nil || got.Exit.IsStdoutHeld != want {
						t.Errorf("%s: got %+v, %v; want IsStdoutHeld %t", text, got.Exit, err, want)
					}
				}
			}
		})
	}
}

func TestSandbox_largeFilesAreNotCopiedAndStayUnchanged(t *testing.T) {
	const size = 40 << 20 // more than the memory limit
	for _, test := range []struct {
		script, want string
		changed      []string
	}{
		{"stat -f -c %T .; wc -c <big; cat sent; ./tool; : <>big", "overlayfs\n41943040\nalong\ntool\n", nil},
		{"printf X 1<>big; head -c1 big; mv sent moved; rm tool", "X", []string{"big", "moved", "sent", "tool"}},
	} {
		c := sandboxed(t, test.script)
		big, tool, past := filepath.Join(c.Dir, "big"), filepath.Join(c.Dir, "tool"), time.Now().Add(-BackdateTime)
		if err := errors.Join(os.WriteFile(big, nil, 0o600), os.Truncate(big, size), os.Chtimes(big, past, past), os.WriteFile(tool, []byte("#!/bin/sh\necho tool"), 0o700)); err != nil {
			t.Fatal(err)
		}
		c.ListChanges = true
		got, err := new(Runner).Capture(t.Context(), c, testLimits)
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(string(got.Output.Bytes), "tmpfs") && exec.Command("unshare", "-Urm", "sh", "-c",
			`mount -t tmpfs x "$0" && cd "$0" && mkdir u w m && mount -t overlay -o userxattr,lowerdir=/usr/bin,upperdir=u,workdir=w x m`, t.TempDir()).Run() != nil {
			t.Skip("unsupported: overlays are not allowed here")
		}
		if string(got.Output.Bytes)+got.Exit.Failure() != test.want || !slices.Equal(got.Exit.Changed, test.changed) {
			t.Errorf("%s: got %q, %+v; stderr: %s", test.script, got.Output.Bytes, got.Exit, got.Stderr)
		}
		entries, _ := os.ReadDir(c.Dir)
		if b, err := os.ReadFile(big); err != nil || len(b) != size || b[0] != 0 || len(entries) != 3 {
			t.Errorf("%s: the directory has changed: %v, %v", test.script, entries, err)
		}
	}
}

func TestSandbox_directoryWithLargeFilesCanBeReplaced(t *testing.T) {
	c := sandboxed(t, "echo new >d/new && rm -r d && mkdir d && ls d")
	if err := errors.Join(os.Mkdir(filepath.Join(c.Dir, "d"), 0o700), os.WriteFile(filepath.Join(c.Dir, "d/big"), make([]byte, minOverlayBytes), 0o600)); err != nil {
		t.Fatal(err)
	}
	got, err := new(Runner).Capture(t.Context(), c, testLimits)
	if err != nil || got.Output.Size() > 0 || got.Exit.Failure() != "" {
		t.Errorf("got %+v, %v; stderr: %s", got.Exit, err, got.Stderr)
	}
}

// TestSandboxAsUser repeats the tests above as an ordinary user, whose ID mappings differ from root's.
func TestSandboxAsUser(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	if os.Geteuid() != 0 || !hasNobody() {
		t.Skip("unsupported: the other tests already ran without root")
	}
	p := exec.Command("/proc/self/exe", "-test.v", "-test.run=^TestSandbox(_.*)?$")
	p.Dir, p.Env = "/", []string{"PATH=" + SandboxPath}
	p.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 61234, Gid: 61234}}
	if out, err := p.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	} else if strings.Contains(string(out), "SKIP") {
		t.Skipf("unsupported: %s", out)
	}
}

func TestClaimCPUs(t *testing.T) {
	all, release, err := claimCPUs(4096)
	if release(); err != nil {
		t.Fatal(err)
	}
	for tries := 0; len(all) > 0; tries++ { // other tests may have claims
		one, release, err := claimCPUs(1)
		defer release()
		if err != nil || tries > 2048 {
			t.Fatalf("CPUs %v were never claimed: %v", all, err)
		}
		all = slices.DeleteFunc(all, func(cpu int) bool { return cpu == one[0] })
	}
}

func BenchmarkSandbox(b *testing.B) {
	c := sandboxed(b, ":")
	for b.Loop() {
		if _, err := new(Runner).Capture(b.Context(), c, testLimits); err != nil {
			b.Fatal(err)
		}
	}
}
