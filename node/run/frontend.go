package run

import (
	"time"

	"workmanager/node/run/input"
)

// Frontend gives a run the rules of another command line than that of "workmanager run". The front
// end builds the commands and prints the outputs. The run differs as follows:
//
//   - Every job runs, unless Resume is set. Concurrent invocations share no jobs.
//   - A failed job does not keep the run unfinished.
//   - Children of a program that has exited stay alive.
//
// Config.Command only identifies and describes the run.
type Frontend struct {
	Launcher Launcher
	Sink     Sink
	Environ  []string // of all programs, without the variables of Launch.Env
	Variant  string   // part of the run's identity

	// Resume skips the jobs that an unfinished invocation has done. Otherwise OnUnfinished is
	// called once if such an invocation exists, and its results are kept until they are replaced.
	Resume       bool
	OnUnfinished func()
	// StoresOutputs lets Resume pass the outputs of skipped jobs to the Sink again.
	StoresOutputs bool
	// SkipsJobs means that Config.Inputs leaves out finished jobs. A run that ends then also
	// forgets the jobs that it has not seen.
	SkipsJobs bool

	Attempts int           // of one job, without a delay between them; 0 means 1
	Grace    time.Duration // see command.Command
	FitsJobs bool          // lower Config.Jobs to the limit on open files without a notice
}

// Launcher builds the commands of a Frontend. It is called concurrently.
type Launcher interface {
	// Words returns the command that identifies a job, whatever its slot.
	Words(input.Record) []string
	Launch(r input.Record, slot int) (Launch, error)
}

// Launch is a command that is ready to be executed.
type Launch struct {
	Path string
	Args []string
	Env  []string // added to the environment of the run
	Dir  string   // "" means the current directory
	Line string   // the command as a line for a shell; set only if it is printed or logged
}

// maxStoredBytes bounds the outputs that one invocation of a Frontend stores only for the case of
// a crash. A pipeline may pass on far more data than the disk has room for.
const maxStoredBytes = 1 << 30

// mayStore reports whether the node keeps an output of a Frontend, and accounts for its size.
func (e *engine) mayStore(size int64) bool {
	if !e.Frontend.StoresOutputs {
		return false
	}
	if size > maxJournalOutput && e.storedBytes.Add(size) > maxStoredBytes {
		e.storedBytes.Add(-size)
		return false
	}
	return true
}
