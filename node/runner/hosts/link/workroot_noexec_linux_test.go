package link

import (
	"os"
	osexec "os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/command"
	"workmanager/node/internal/exec"
)

func TestMakeWorkDir_errorNamesNoexecRoot(t *testing.T) {
	root := os.Getenv("NOEXEC_ROOT")
	if root == "" { // start again in a mount namespace
		const mount = `mount -t tmpfs -o noexec none "$NOEXEC_ROOT" || exit 77; exec "$@"`
		cmd := osexec.Command("sh", "-c", mount, "sh", os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), "NOEXEC_ROOT="+t.TempDir())
		cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil || cmd.ProcessState.ExitCode() == 77 {
			t.Skipf("unsupported: cannot mount: %v: %s", err, out)
		}
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}
	dir, remove, err := makeWorkDir(root)
	if err != nil {
		t.Fatal(err)
	}
	defer remove()
	program := filepath.Join(dir, "p")
	if err := os.WriteFile(program, []byte("#!/bin/sh\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	var executor exec.Executor
	defer executor.Close()
	for _, args := range [][]string{{program}, {"/bin/sh", "-c", "./p"}} {
		r, err := executor.Execute(t.Context(), exec.Spec{Command: command.Command{Path: args[0], Args: args, Dir: dir, Stdin: os.Stdin}, MaxOutput: 1 << 10})
		r.Close()
		if want := root + ", which is mounted noexec; choose another directory with --work-dir"; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v; want %q", args, err, want)
		}
	}
}
