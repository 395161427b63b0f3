package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"
	"time"
)

// Argument is the only argument of a supervisor process.
const Argument = "supervise-programs"

// DefaultGrace is how long a program may take to end after SIGTERM.
const DefaultGrace = 5 * time.Second

// Command is a program to run.
type Command struct {
	Path string   // of the program, as exec.LookPath returns it
	Args []string // the first is the program's name
	Env  []string // NAME=value; all of them
	Dir  string   // "" is that of this process

	// Stdin, Stdout and Stderr are the program's. The caller closes its own.
	Stdin, Stdout, Stderr *os.File

	// Grace is how long it may take to end after SIGTERM; 0 is DefaultGrace.
	Grace time.Duration

	// WaitChildren lifts the limit on how long children may hold stdout or stderr after the
	// program has exited.
	WaitChildren bool

	// Spill, unless nil, returns the file to which Capture writes an output that is too large for
	// memory. The caller closes the file after the output.
	Spill func() (*os.File, error)
	// CopyStderr, unless nil, receives all of stderr from Capture. Its Write must not fail.
	CopyStderr io.Writer

	// Sandbox, unless nil, shuts the program in. Path is then one inside, and Dir is required.
	Sandbox *Sandbox
}

// Exit is how a program has ended.
type Exit struct {
	Code   int            // 0 to 255
	Signal syscall.Signal // that ended it, 0 if none did
	// Stopped: it was ended because its context was done.
	Stopped bool
	Took    time.Duration
	Memory  int64  // the most that it had resident, in bytes; 0 unknown
	Limit   string // says which limit of its sandbox has ended it, "" if none has
}

// Failure returns why the program has failed, "" if it has not.
func (e Exit) Failure() string {
	switch {
	case e.Limit != "":
		return e.Limit
	case e.Signal == syscall.SIGKILL && !e.Stopped:
		return "killed; perhaps the memory was full"
	case e.Signal != 0:
		return "ended by signal " + e.Signal.String()
	case e.Code != 0:
		return fmt.Sprintf("exit %d", e.Code)
	}
	return ""
}

// errGone is returned if the supervisor has died, with all that it had started.
var errGone = errors.New("the process that supervises programs has ended")

// ErrStart means that a program cannot be started, now or later: its file is no program, or
// its arguments are too long.
var ErrStart = errors.New("the program cannot be started")

// startError is the error for a program that was not started.
func startError(err error) error {
	why, ok := errors.AsType[syscall.Errno](err)
	if ok && slices.Contains([]syscall.Errno{syscall.E2BIG, syscall.ENOEXEC, syscall.ENOENT, syscall.EACCES}, why) {
		return fmt.Errorf("%w: %w", ErrStart, why)
	}
	return fmt.Errorf("start the program: %w", err)
}

// Runner runs programs, one at a time. Its zero value is ready. Close ends it.
type Runner struct {
	s     supervisor
	brief bool // the last program ended within briefTime, and wrote little
}

// Prepare lets the runner start up now, and not with its first program.
func (r *Runner) Prepare() { _ = r.s.start() } // Run tries again, and tells

// Run runs a program to its end. When ctx is done it gets SIGTERM, and after Grace
// SIGKILL. The error is for a program that could not be started.
func (r *Runner) Run(ctx context.Context, c Command) (Exit, error) {
	if c.Grace <= 0 {
		c.Grace = DefaultGrace
	}
	if c.Sandbox != nil {
		return runSandboxed(ctx, c)
	}
	exit, err := r.s.run(ctx, c)
	if errors.Is(err, errGone) {
		r.s.close()
	}
	return exit, err
}

// Close ends the supervisor.
func (r *Runner) Close() { r.s.close() }
