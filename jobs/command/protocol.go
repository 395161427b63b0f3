package command

import (
	"syscall"
	"time"
)

// A Runner starts and reaps programs through a child process, the supervisor. The two exchange gob streams over a socket pair:
// commands (type controlMessage) go to the supervisor, and reports come back. A program's stdin, stdout and stderr are attached
// to the start command.

type operation int

const (
	// opStart is answered by a report with Error or with the exit. A report with IsRunning comes
	// first, unless the program ends within startReportDelay.
	opStart operation = iota
	// opStop sends SIGTERM to a program's group, and SIGKILL to the program after Grace. opStop has no answer.
	opStop
	// opFinish kills the group of an exited program, and is answered when the group is gone.
	opFinish
	opSuspend
	opResume
	// opRenew and opHold have no answer; see Runner.Renew and Runner.Hold.
	opRenew
	opHold
	// opTerminate has no answer; see Runner.Terminate.
	opTerminate
)

type controlMessage struct {
	Op operation
	ID uint64

	Path, Dir string
	Args      []string
	Env       []string // applies to this and all later programs, if HasEnv is set
	HasEnv    bool
	ExtraEnv  []string
	// KeepChildren lets this program's children outlive the program, and all orphans outlive the supervisor.
	KeepChildren bool

	Grace time.Duration
	// KillAll makes opFinish kill all descendants of the supervisor. With opStart, it makes the supervisor
	// set report.HasGroup if any descendants remain when the program exits.
	KillAll bool
	// SpareGroup makes opFinish leave the group alive, and answer at once; see Command.SparesGroup.
	SpareGroup bool
}

type report struct {
	ID uint64
	// SubreaperError is sent without an ID. The Runner logs it, since only its process has the log configuration.
	SubreaperError string

	PID       int
	IsRunning bool
	Error     string
	Errno     syscall.Errno // the errno behind Error, if any

	Code          int
	Signal        syscall.Signal
	Stopped       bool  // the program was ended by a command to the supervisor, such as opStop
	NeedsTerminal bool  // killed for waiting on the terminal
	Start         int64 // Unix nanoseconds
	Took          time.Duration
	Usage         Usage
	HasGroup      bool // the group still has members, so the supervisor expects opFinish
}

// noSubreaperEnv makes a supervisor on Linux behave as on other systems, for tests.
const noSubreaperEnv = "WORKMANAGER_NO_SUBREAPER"
