package command

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
)

func TestCapture_usageCoversGrandchildren(t *testing.T) {
	tier.Slow(t)
	const (
		size = 96 << 20
		spin = `i=0; while [ $i -lt 30000 ]; do i=$((i+1)); done; `
		hold = `dd if=/dev/zero bs=96M count=1 2>/dev/null | { head -c 1 >/dev/null; `
	)
	var r Runner
	defer r.Close()
	inSandbox := func(memory int64) func(testing.TB, string) Command {
		return func(t testing.TB, text string) Command {
			c := sandboxed(t, text)
			c.Path, c.Sandbox.Memory, c.Grace = "/bin/sh", memory, time.Minute
			return c
		}
	}
	for _, test := range []struct {
		name    string
		command func(testing.TB, string) Command
		script  string // times out when it writes to stderr
		memory  int64
	}{
		{"failed", script, hold + spin + "}; exit 3", size},
		{"timed out", script, hold + spin + "echo >&2; sleep 600; }", size},
		{"failed in a sandbox", inSandbox(2 * size), hold + spin + "}; exit 3", size},
		{"timed out in a sandbox", inSandbox(2 * size), hold + spin + "echo >&2; sleep 600; }", size},
		{"over the limit of a sandbox", inSandbox(size / 2), spin + hold + "sleep 600; }", size / 3},
	} {
		t.Run(test.name, func(t *testing.T) {
			c, limits := test.command(t, test.script), testLimits
			limits.Timeout = 50 * time.Millisecond
			r.clock.setPaused(true)
			defer r.clock.setPaused(false)
			c.CopyStderr = writerFunc(func([]byte) { r.clock.setPaused(false) })
			got, err := r.Capture(t.Context(), c, limits)
			if u := got.Exit.Usage; err != nil || got.Exit.Failure() == "" || u.Memory < test.memory || u.Memory > 2*size || u.CPU < clockTick {
				t.Errorf("got %+v, %v", got.Exit, err)
			}
		})
	}
	if u := mustCapture(t, &r, script(t, ":"), testLimits).Exit.Usage; u.Memory == 0 || u.Memory >= size {
		t.Errorf("a small program after a large one: %+v", u)
	}
}

func TestShrinkResidentSet_lowersThePeak(t *testing.T) {
	const size = 32 << 20
	f, err := os.Create(filepath.Join(t.TempDir(), "mapped"))
	if err == nil {
		defer f.Close()
		err = f.Truncate(size)
	}
	if err != nil {
		t.Fatal(err)
	}
	mapped, err := syscall.Mmap(int(f.Fd()), 0, size, syscall.PROT_READ, syscall.MAP_PRIVATE|syscall.MAP_POPULATE)
	if err != nil {
		t.Fatal(err)
	}
	defer syscall.Munmap(mapped) //nolint:errcheck // read-only
	before := measureProcess(os.Getpid()).Memory
	if shrinkResidentSet(); measureProcess(os.Getpid()).Memory > before-size/2 {
		t.Errorf("the peak went from %d to %d bytes", before, measureProcess(os.Getpid()).Memory)
	}
}
