package process_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
	"workmanager/ec2/process"
	"workmanager/jobs/jobstest"
)

// script returns a command of sh, whose name is its last argument.
func script(text string) []string { return []string{"/bin/sh", "-c", text, "worker", "{name}"} }

func processes(t *testing.T, command []string) *process.Cloud {
	t.Helper()
	p, err := process.New(process.Config{Command: command, Env: environment(t.TempDir()), StopTime: 500 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
	return p
}

// environment is that of this process, with a folder.
func environment(dir string) func(string) []string {
	return func(string) []string { return append(os.Environ(), "DIR="+dir) }
}

// TestProcesses_are_found_again kills nobody: the first Cloud is abandoned as
// a node is that was killed.
func TestProcesses_are_found_again(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("unsupported: no process is found again on Windows")
	}
	var kept atomic.Pointer[[]byte] // set by several goroutines
	keep := func(b []byte) error {
		b = slices.Clone(b)
		kept.Store(&b)
		return nil
	}
	_ = keep(nil) // never fails
	config := func() process.Config {
		return process.Config{
			Command: script("trap 'exit 0' INT; while :; do sleep 0.05; done"), StopTime: 5 * time.Second, Saved: *kept.Load(), Save: keep,
		}
	}
	cfg := ec2test.Config()
	first, err := process.New(config())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = first.Close() })
	var all []ec2.Instance
	for slot := range 3 {
		i, err := first.Launch(t.Context(), cfg.Request(slot, 7))
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, i)
	}
	if err := jobstest.Kill(-pid(t, all[0]), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	until(t, first, "one dead", func(is []ec2.Instance) bool { return is[0].State == ec2.Terminated })

	second, err := process.New(config())
	if err != nil {
		t.Fatal(err)
	}
	got, err := second.Instances(t.Context())
	if err != nil || len(got) != 2 || got[0].ID != all[1].ID || got[0].State != ec2.Running || got[1].Slot != 2 || got[1].Gen != 7 || !got[0].LaunchedAt.Equal(all[1].LaunchedAt) {
		t.Fatalf("found %+v, %v, want %+v", got, err, all[1:])
	}
	if again, err := second.Launch(t.Context(), cfg.Request(1, 7)); err != nil || again.ID != all[1].ID {
		t.Errorf("Launch() with the token of one that was found = %+v, %v", again, err)
	}
	if err := second.Terminate(t.Context(), []string{all[1].ID}); err != nil {
		t.Error(err)
	}
	until(t, second, "one ended", func(is []ec2.Instance) bool { return is[0].State == ec2.Terminated && is[1].State == ec2.Running })
	if err := second.Close(); err != nil {
		t.Error(err)
	}
	until(t, first, "all ended", func(is []ec2.Instance) bool {
		return !slices.ContainsFunc(is, func(i ec2.Instance) bool { return i.State != ec2.Terminated })
	})
	if text := *kept.Load(); string(text) != "[]" {
		t.Errorf("remembered of none that runs: %s", text)
	}

	_ = keep([]byte(`[{"ID":"p-1","PID":1},{"ID":"p-2","PID":` + strconv.Itoa(os.Getpid()) + `}]`)) // never fails
	third, err := process.New(config())
	if got, _ := third.Instances(t.Context()); err != nil || len(got) != 0 {
		t.Errorf("of numbers that others have: found %+v, %v", got, err)
	}
	_ = keep([]byte("no JSON"))
	if _, err := process.New(config()); err == nil {
		t.Error("New() of invalid JSON = nil error")
	}
}

// until waits for what the processes look like.
func until(t *testing.T, p *process.Cloud, what string, ok func([]ec2.Instance) bool) []ec2.Instance {
	t.Helper()
	t.Log("waiting until", what)
	return jobstest.Await(t, func() []ec2.Instance { return jobstest.Must(p.Instances(t.Context())) }, ok)
}

func pid(t *testing.T, i ec2.Instance) int {
	t.Helper()
	n, err := strconv.Atoi(strings.TrimPrefix(i.Address, "pid "))
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func isRunning(pid int) bool { return !errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) }

func TestProcesses(t *testing.T) {
	cfg := ec2test.Config()
	dir := t.TempDir()
	p := processes(t, script(`echo "$1" >>`+dir+`/names; trap 'exit 0' INT; while :; do sleep 0.05; done`))
	one, err := p.Launch(t.Context(), cfg.Request(2, 5))
	if err != nil || one.Slot != 2 || one.Gen != 5 || one.State != ec2.Running || one.Offer != cfg.Offer(2) {
		t.Fatalf("Launch() = %+v, %v", one, err)
	}
	if !process.IsWorkerName(one.ID) || process.IsWorkerName(ec2.ProcessPrefix+"web1") || process.IsWorkerName(one.ID+"x") {
		t.Errorf("IsWorkerName does not tell %s from a host's name", one.ID)
	}
	again, err := p.Launch(t.Context(), cfg.Request(2, 5))
	if err != nil || again.ID != one.ID {
		t.Errorf("the same launch again = %+v, %v, want %s", again, err, one.ID)
	}
	until(t, p, "named", func([]ec2.Instance) bool {
		b, err := os.ReadFile(filepath.Join(dir, "names"))
		return err == nil && string(b) == one.ID+"\n"
	})
	if err := p.Terminate(t.Context(), []string{"p-unknown", one.ID}); err == nil {
		t.Error("Terminate() of a stranger = nil")
	}
	all := until(t, p, "ended", func(all []ec2.Instance) bool { return all[0].State == ec2.Terminated })
	if all[0].Reason != "terminated by the node" || isRunning(pid(t, one)) {
		t.Errorf("%+v, still there: %v", all[0], isRunning(pid(t, one)))
	}
	if dead, err := p.Launch(t.Context(), cfg.Request(2, 5)); err != nil || !dead.State.Dead() {
		t.Errorf("the launch of a dead one again = %+v, %v", dead, err)
	}
}

func TestProcesses_deaf(t *testing.T) {
	dir := t.TempDir()
	p := processes(t, script(`trap '' TERM INT; : >`+dir+`/up; while :; do sleep 0.05; done`))
	i, err := p.Launch(t.Context(), ec2test.Config().Request(0, 0))
	if err != nil {
		t.Fatal(err)
	}
	until(t, p, "up", func([]ec2.Instance) bool { _, err := os.Stat(filepath.Join(dir, "up")); return err == nil })
	closed := make(chan error, 1)
	go func() { closed <- p.Close() }()
	select {
	case err := <-closed:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(2 * time.Minute):
		_ = jobstest.Kill(-pid(t, i), syscall.SIGKILL) // so that the cleanup ends
		t.Fatal("Close waits for a process that heeds no signal")
	}
	if isRunning(pid(t, i)) {
		t.Error("a process that heeds no signal outlives Close")
	}
	var no *ec2.Refusal
	if _, err := p.Launch(t.Context(), ec2test.Config().Request(1, 0)); !errors.As(err, &no) {
		t.Errorf("Launch() after Close = %v", err)
	}
}

func TestShutdown_waitsForTheProcessesUntilTheGraceEnds(t *testing.T) {
	dir := t.TempDir()
	exists := func(name string) func() bool {
		return func() bool { _, err := os.Stat(filepath.Join(dir, name)); return err == nil }
	}
	p := processes(t, script(`cd `+dir+`; trap ': >"$1.asked"' TERM; trap '' INT; : >"$1.up"; until [ -e "$1.done" ]; do sleep 0.05; done`))
	quick := jobstest.Must(p.Launch(t.Context(), ec2test.Config().Request(0, 0)))
	slow := jobstest.Must(p.Launch(t.Context(), ec2test.Config().Request(1, 0)))
	for _, i := range []ec2.Instance{quick, slow} {
		jobstest.Eventually(t, "a process is up", exists(i.ID+".up"))
	}

	grace, endGrace := context.WithCancel(t.Context())
	var stopping sync.WaitGroup
	stopping.Go(func() { p.Shutdown(grace) })
	for _, i := range []ec2.Instance{quick, slow} {
		jobstest.Eventually(t, "SIGTERM", exists(i.ID+".asked"))
	}
	if _, err := p.Launch(t.Context(), ec2test.Config().Request(2, 0)); err == nil {
		t.Error("a process was launched during the shutdown")
	}

	jobstest.Check(t, os.WriteFile(filepath.Join(dir, quick.ID+".done"), nil, 0o600))
	until(t, p, "one ended", func(all []ec2.Instance) bool { return all[0].State == ec2.Terminated })
	if !isRunning(pid(t, slow)) {
		t.Error("a process was killed during its grace")
	}

	endGrace()
	stopping.Wait()
	if isRunning(pid(t, slow)) {
		t.Error("a process outlives Shutdown")
	}
}

func TestProcesses_fail(t *testing.T) {
	p := processes(t, script(`exit 3`))
	if _, err := p.Launch(t.Context(), ec2test.Config().Request(0, 0)); err != nil {
		t.Fatal(err)
	}
	all := until(t, p, "ended", func(all []ec2.Instance) bool { return all[0].State == ec2.Terminated })
	if all[0].Reason != "exit status 3" {
		t.Errorf("reason %q", all[0].Reason)
	}
	p = processes(t, []string{"/no/such/program"})
	var no *ec2.Refusal
	if _, err := p.Launch(t.Context(), ec2test.Config().Request(0, 0)); !errors.As(err, &no) || no.Kind != ec2.Invalid {
		t.Errorf("Launch() of no program = %v", err)
	}
	if _, err := process.New(process.Config{}); err == nil {
		t.Error("New() without a command = nil")
	}
}

// TestProcesses_scheduler has the scheduler start processes for a backlog, and
// end them when it is done, on a clock that goes as fast as it likes.
func TestProcesses_scheduler(t *testing.T) {
	dir := t.TempDir()
	p := processes(t, script(`while [ ! -e "`+dir+`/$1" ]; do sleep 0.02; done`))
	b := &ec2test.Backlog{Cloud: p, Workers: 3, Now: time.Now(), Drain: func(ids []string) error {
		var errs []error
		for _, id := range ids { // as a node orders it with its next answer
			errs = append(errs, os.WriteFile(filepath.Join(dir, id), nil, 0o644))
		}
		return errors.Join(errs...)
	}}
	cfg := ec2test.Config()
	cfg.Kind = "process"
	s := ec2.New(cfg, ec2.Deps{Cloud: p, Backlog: b})
	step := func() {
		t.Helper()
		if err := s.Step(t.Context(), b.Now); err != nil {
			t.Error(err)
		}
		b.Now = b.Now.Add(20 * time.Second)
	}
	running := func(all []ec2.Instance) int {
		return len(slices.DeleteFunc(all, func(i ec2.Instance) bool { return i.State != ec2.Running }))
	}
	step()
	all := until(t, p, "three", func(all []ec2.Instance) bool { return running(all) == 3 })
	b.Workers = 1
	for range 8 {
		step()
	}
	until(t, p, "one", func(all []ec2.Instance) bool { return running(all) == 1 })
	b.Workers = 0
	for range 8 {
		step()
	}
	until(t, p, "none", func(all []ec2.Instance) bool { return running(all) == 0 })
	for _, i := range all {
		if isRunning(pid(t, i)) {
			t.Errorf("%s is still there", i.ID)
		}
	}
}
