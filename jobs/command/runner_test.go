package command

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

func TestMain(m *testing.M) {
	Supervise() // this binary is the supervisor of its tests
	os.Exit(m.Run())
}

// run runs a script of the shell with an input, and returns what it has printed.
func run(t *testing.T, ctx context.Context, r *Runner, script, input string) (Exit, string) {
	t.Helper()
	shell, err := exec.LookPath("sh")
	if err != nil {
		t.Skip("there is no shell")
	}
	dir := t.TempDir()
	in := filepath.Join(dir, "in")
	if err := os.WriteFile(in, []byte(input), 0o600); err != nil {
		t.Fatal(err)
	}
	stdin, err := os.Open(in)
	if err != nil {
		t.Fatal(err)
	}
	defer stdin.Close()
	stdout, err := os.Create(filepath.Join(dir, "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer stdout.Close()
	exit, err := r.Run(ctx, Command{
		Path: shell, Args: []string{"sh", "-c", script, "the \xff name"}, Env: []string{"PATH=" + os.Getenv("PATH"), "GIVEN=a b"},
		Stdin: stdin, Stdout: stdout, Stderr: stdout, Grace: 200 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}
	out, err := os.ReadFile(stdout.Name())
	if err != nil {
		t.Fatal(err)
	}
	return exit, string(out)
}

func TestRun(t *testing.T) {
	t.Setenv("SECRET", "of the worker")
	var r Runner
	defer r.Close()
	for _, c := range []struct {
		script, input, output string
		exit                  Exit
	}{
		{"cat", "some input", "some input", Exit{}},
		{`echo "$GIVEN$SECRET"; exit 3`, "", "a b\n", Exit{Code: 3}},
		{`printf %s "$0"`, "", "the \xff name", Exit{}},
		{"kill -9 $$", "", "", Exit{Signal: syscall.SIGKILL}},
		{"kill -TERM $$; sleep 1", "", "", Exit{Signal: syscall.SIGTERM}}, // which is not ignored
		{"ls /proc/self/fd | wc -l", "", "4\n", Exit{}},                   // its three, and the folder
	} {
		if runtime.GOOS != "linux" && strings.Contains(c.script, "/proc") {
			continue
		}
		exit, out := run(t, t.Context(), &r, c.script, c.input)
		if out != c.output || exit.Code != c.exit.Code || exit.Signal != c.exit.Signal || exit.Stopped {
			t.Errorf("%s: %+v, %q; want %+v, %q", c.script, exit, out, c.exit, c.output)
		}
	}
	if _, err := r.Run(t.Context(), Command{Path: "/nowhere/program", Args: []string{"program"}, Stdin: os.Stdin, Stdout: os.Stderr, Stderr: os.Stderr}); err == nil || !strings.Contains(err.Error(), "no such file") {
		t.Errorf("a program that is not there: %v", err)
	}
}

// alive reports whether a process runs, other than as a zombie.
func alive(pid string) bool {
	stat, err := os.ReadFile("/proc/" + pid + "/stat")
	return err == nil && !strings.Contains(string(stat), ") Z ")
}

// TestRun_leaves_nothing: a program that is done, or is ended, takes with it what it has
// started, also what has left its process group and session.
func TestRun_leaves_nothing(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only the process group is ended here")
	}
	if _, err := exec.LookPath("setsid"); err != nil {
		t.Skip("setsid is not installed")
	}
	var r Runner
	defer r.Close()
	const children = `sleep 600 & echo $!; setsid sleep 600 & echo $!; (setsid sh -c 'sleep 600 & echo $!; sleep 600' &) ; sleep 0.2; `
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	for _, c := range []struct {
		ctx     context.Context
		script  string
		stopped bool
	}{
		{t.Context(), children, false},
		{ctx, children + `trap "" TERM; while :; do sleep 1; done`, true},
	} {
		exit, out := run(t, c.ctx, &r, c.script, "")
		pids := strings.Fields(out)
		if len(pids) != 3 || exit.Stopped != c.stopped {
			t.Fatalf("%+v: %q", exit, out)
		}
		for _, pid := range pids {
			if alive(pid) {
				t.Errorf("stopped %v: process %s is alive", c.stopped, pid)
			}
		}
	}
}

// TestRun_done_context: the end of the context of one program does not end the next one.
func TestRun_done_context(t *testing.T) {
	path, err := exec.LookPath("true")
	if err != nil {
		t.Skip(err)
	}
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	var running sync.WaitGroup
	for range 4 * runtime.GOMAXPROCS(0) {
		running.Go(func() {
			var r Runner
			defer r.Close()
			for range 200 {
				ctx, cancel := context.WithCancel(t.Context())
				exit, err := r.Run(ctx, Command{Path: path, Args: []string{"true"}, Stdin: null, Stdout: null, Stderr: null})
				cancel()
				if err != nil || exit.Stopped || exit.Failure() != "" {
					t.Errorf("got %+v, %v", exit, err)
				}
			}
		})
	}
	running.Wait()
}

func BenchmarkRun(b *testing.B) {
	path, err := exec.LookPath("true")
	if err != nil {
		b.Skip(err)
	}
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		b.Fatal(err)
	}
	defer null.Close()
	var r Runner
	defer r.Close()
	for b.Loop() {
		if _, err := r.Run(b.Context(), Command{Path: path, Args: []string{"true"}, Stdin: null, Stdout: null, Stderr: null}); err != nil {
			b.Fatal(err)
		}
	}
}
