package command

import (
	"context"
	"errors"
	"fmt"
	"os"
)

const (
	// initArgument is the only argument of process 1 of a sandbox. It reads an initOrder from
	// its stdin and writes an initReport to its stdout; descriptors 3 to 5 are the program's.
	initArgument = "sandbox-program"
	// SandboxDir is where a program starts in a sandbox, among copies of the files of Command.Dir.
	SandboxDir = "/job"
	// SandboxPath is where a sandbox has the programs of the machine.
	SandboxPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)

// Sandbox has the limits of a program that does other people's work. All must be positive.
type Sandbox struct {
	Cores     int
	Memory    int64 // bytes, of all its processes and the files that they write
	Processes int   // threads included
}

// ErrSandbox means that a program was not started, by no fault of its own.
var ErrSandbox = errors.New("no sandbox can be made")

// CheckSandbox runs a program in a sandbox, and returns why that cannot be done here.
func CheckSandbox(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "workmanager-check-*")
	if err != nil {
		return fmt.Errorf("%w: %w", ErrSandbox, err)
	}
	defer os.Remove(dir) //nolint:errcheck // it is empty
	stdin, err := unnamed(dir)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrSandbox, err)
	}
	defer stdin.Close()
	c := Command{Path: "/bin/sh", Args: []string{"sh", "-c", ":"}, Dir: dir, Stdin: stdin, Sandbox: &Sandbox{Cores: 1, Memory: 64 << 20, Processes: 8}}
	got, err := new(Runner).Capture(ctx, c, Limits{Output: 1 << 10, Stderr: 1 << 10, TempDir: dir})
	if errors.Is(err, ErrStart) { // the machine has no shell: the sandbox was made
		return nil
	}
	if err != nil {
		return err
	}
	defer got.Output.Close()
	if why := got.Exit.Failure(); why != "" {
		return fmt.Errorf("%w: sh fails in it: %s: %s", ErrSandbox, why, LastLine(got.Stderr))
	}
	return nil
}
