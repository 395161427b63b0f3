package command

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestMain(m *testing.M) {
	Supervise() // this binary is the supervisor of its tests
	os.Exit(m.Run())
}

var testLimits = Limits{Output: 1 << 10, Stderr: 1 << 10}

type writerFunc func([]byte)

func (f writerFunc) Write(p []byte) (int, error) { f(p); return len(p), nil }

// script returns the command for a shell script, in a new directory and with an empty stdin.
func script(t testing.TB, text string) Command {
	t.Helper()
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { null.Close() })
	return Command{
		Path: "/bin/sh", Args: []string{"sh", "-c", text, "the \xff name"}, Env: []string{"PATH=" + os.Getenv("PATH"), "GIVEN=a b"},
		Dir: t.TempDir(), Stdin: null, Grace: 50 * time.Millisecond,
	}
}

func mustCapture(t *testing.T, r *Runner, c Command, limits Limits) Captured {
	t.Helper()
	got, err := r.Capture(t.Context(), c, limits)
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func TestRunner_exitAndEnvironment(t *testing.T) {
	t.Setenv("SECRET", "of the worker")
	var r Runner
	defer r.Close()
	for _, c := range []struct {
		script, output string
		exit           Exit
	}{
		{`echo "$GIVEN$SECRET$GOMAXPROCS"; exit 3`, "a b\n", Exit{Code: 3}},
		{`printf %s "$0"`, "the \xff name", Exit{}},
		{"kill -9 $$", "", Exit{Signal: syscall.SIGKILL}},
		{"kill -TERM $$; sleep 1", "", Exit{Signal: syscall.SIGTERM}}, // which is not ignored
		{"ls /proc/self/fd | wc -l", "4\n", Exit{}},                   // its three, and the directory
	} {
		if runtime.GOOS != "linux" && strings.Contains(c.script, "/proc") {
			continue
		}
		got := mustCapture(t, &r, script(t, c.script), testLimits)
		if exit := got.Exit; string(got.Output.Bytes) != c.output || exit.Code != c.exit.Code || exit.Signal != c.exit.Signal || exit.Stopped {
			t.Errorf("%s: %+v, %q; want %+v, %q", c.script, exit, got.Output.Bytes, c.exit, c.output)
		}
	}
	c := script(t, `echo "[$GIVEN]"`)
	if c.Env = nil; string(mustCapture(t, &r, c, testLimits).Output.Bytes) != "[]\n" {
		t.Error("a program without variables got those of the previous program")
	}
	c.Path = "/nowhere/program"
	for range 2 * maxStarting {
		if _, err := r.Capture(t.Context(), c, testLimits); !errors.Is(err, ErrStart) || !errors.Is(err, syscall.ENOENT) {
			t.Fatalf("a missing program: %v", err)
		}
	}
}

func TestRunner_concurrentProgramsShareOneSupervisor(t *testing.T) {
	var r Runner
	defer r.Close()
	parents := make([]string, 3*maxStarting)
	var running sync.WaitGroup
	for i := range parents {
		c := script(t, fmt.Sprintf("echo $PPID; echo %d >&2; exit %[1]d", i))
		running.Go(func() {
			for range 3 {
				ctx, cancel := context.WithCancel(t.Context())
				got, err := r.Capture(ctx, c, testLimits)
				cancel() // must not stop another program
				if err != nil || got.Exit.Stopped || got.Exit.Code != i || string(got.Stderr) != fmt.Sprintln(i) {
					t.Errorf("program %d: got %+v, %v", i, got, err)
					return
				}
				parents[i] = string(got.Output.Bytes)
			}
		})
	}
	running.Wait()
	if parents = slices.Compact(parents); len(parents) != 1 {
		t.Errorf("parents: %q, want one", parents)
	}
}

func TestRunner_waitsForChildrenThatHoldTheOutput(t *testing.T) {
	const afterExit = `while kill -0 $$ 2>/dev/null; do sleep 0.01; done; sleep 0.02`
	for _, noSubreaper := range []bool{false, true} {
		r := Runner{noSubreaper: noSubreaper}
		defer r.Close()
		got := mustCapture(t, &r, script(t, `(exec >/dev/null; `+afterExit+`; echo late >&2) &`), testLimits)
		if string(got.Stderr) != "late\n" || got.Exit.Killed != nil {
			t.Errorf("got %+v", got)
		}
		r.ChildWait = time.Nanosecond
		c := script(t, `(`+afterExit+`; echo late) &`)
		if c.WaitChildren = true; string(mustCapture(t, &r, c, testLimits).Output.Bytes) != "late\n" {
			t.Error("WaitChildren did not lift the limit")
		}
	}
}

func TestRunner_waitsForTheRestOfTheGroup(t *testing.T) {
	var r Runner
	defer r.Close()
	c := script(t, `exec >/dev/null 2>&1; (while kill -0 $$; do sleep 0.01; done; sleep 0.02; echo late >file) &`)
	c.GroupWait = time.Hour
	exit := mustCapture(t, &r, c, testLimits).Exit
	if text, _ := os.ReadFile(filepath.Join(c.Dir, "file")); string(text) != "late\n" || exit.KilledInGroup != nil {
		t.Errorf("got %q, %+v", text, exit)
	}
}

func TestRunner_namesEachKilledChildOnce(t *testing.T) {
	r := Runner{ChildWait: time.Millisecond}
	defer r.Close()
	c := script(t, `exec 3>&1 >/dev/null 2>&1; sleep 600 & echo $! >&3; exec 4>pid 3>&-; sleep 600 & echo $! >&4`)
	c.GroupWait = time.Millisecond
	got := mustCapture(t, &r, c, testLimits)
	member, _ := os.ReadFile(filepath.Join(c.Dir, "pid"))
	all := fmt.Sprint(got.Exit.Killed, got.Exit.KilledInGroup)
	for _, pid := range []string{string(got.Output.Bytes), string(member)} {
		if strings.Count(all, "(pid "+strings.TrimSpace(pid)+")") != 1 {
			t.Errorf("killed %s, want %s once", all, pid)
		}
	}
	if got.Exit.Stopped || got.Exit.Failure() != "" {
		t.Errorf("got %+v, want success", got.Exit)
	}
}

func TestRunner_interruptedWaitForTheGroupStopsTheJob(t *testing.T) {
	var r Runner
	defer r.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c := script(t, `exec >/dev/null 2>&1; (while kill -0 $$; do sleep 0.01; done; : >exited; exec sleep 600) &`)
	c.GroupWait = time.Hour
	var watcher sync.WaitGroup
	defer watcher.Wait()
	watcher.Go(func() {
		waitUntil(time.Minute, func() bool {
			_, err := os.Stat(filepath.Join(c.Dir, "exited"))
			return err == nil
		})
		cancel()
	})
	if got, err := r.Capture(ctx, c, testLimits); err != nil || !got.Exit.Stopped {
		t.Errorf("got %+v, %v", got.Exit, err)
	}
}

func TestClock_doesNotAdvanceWhilePaused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c clock
		start, fired := time.Now(), make(chan time.Time)
		elapsed := c.stopwatch()
		c.afterFunc(3*time.Second, func() { fired <- time.Now() })
		c.afterFunc(time.Second, func() { t.Error("a cancelled timer fired") })()
		time.Sleep(time.Second)
		c.setPaused(true)
		time.Sleep(time.Minute)
		c.setPaused(false)
		if got := (<-fired).Sub(start); got != time.Minute+3*time.Second || elapsed() != 3*time.Second {
			t.Errorf("fired after %s, at %s on the clock", got, elapsed())
		}
	})
}

func TestRunner_listsChangedFiles(t *testing.T) {
	var r Runner
	defer r.Close()
	for text, want := range map[string]string{
		"cat in sub/in; touch tmp; rm tmp":      "",
		"printf X 1<>in":                        "in",
		"rm sub/in; chmod +x in":                "in sub/in",
		"mkdir -p a/b c; touch c/d; ln -s in e": "a/b/ c/d e",
		"mkdir -p __pycache__ sub/.mypy_cache node_modules/.cache; touch x.pyc __pycache__/y node_modules/.cache/z": "",
	} {
		c := script(t, text)
		c.ListChanges = true
		err := errors.Join(os.Mkdir(filepath.Join(c.Dir, "sub"), 0o700), os.WriteFile(filepath.Join(c.Dir, "sub/in"), nil, 0o600), os.WriteFile(filepath.Join(c.Dir, "in"), []byte("x"), 0o600))
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(mustCapture(t, &r, c, testLimits).Exit.Changed, " "); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func BenchmarkCapture(b *testing.B) {
	c := script(b, "")
	var r Runner
	defer r.Close()
	for b.Loop() {
		if _, err := r.Capture(b.Context(), c, testLimits); err != nil {
			b.Fatal(err)
		}
	}
}

func TestRunner_retriesWhenTheSocketHasNoRoomForDescriptors(t *testing.T) {
	var r Runner
	defer r.Close()
	conn, err := r.connection()
	if err != nil {
		t.Fatal(err)
	}
	writes := 0
	conn.writeMsg = func(b, oob []byte, addr *net.UnixAddr) (int, int, error) {
		writes++
		if writes%3 != 0 {
			return 0, 0, &net.OpError{Op: "write", Err: os.NewSyscallError("sendmsg", syscall.EMSGSIZE)}
		}
		return conn.socket.WriteMsgUnix(b, oob, addr)
	}
	for _, word := range []string{"one", "two"} {
		if got := mustCapture(t, &r, script(t, "printf "+word), testLimits); string(got.Output.Bytes) != word {
			t.Errorf("got %q, want %q", got.Output.Bytes, word)
		}
	}
}
