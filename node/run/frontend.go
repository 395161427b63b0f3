package run

import (
	"time"

	"workmanager/node/link"
	"workmanager/node/run/input"
)

// Frontend adapts a run to another command line, such as "workmanager parallel". The front end
// builds the commands and prints the outputs. The run differs from "workmanager run" as follows:
//
//   - Every job runs, unless Resume is set. Concurrent invocations share no jobs.
//   - A failed job does not keep the run unfinished.
//   - Children of a program that has exited stay alive.
//
// Config.Command only identifies and describes the run.
type Frontend struct {
	Launcher Launcher
	Sink     Sink
	Environ  []string  // of all programs, without the variables of Launch.Env
	HostPlan link.Plan // for Config.Hosts; the run sets WorkDir
	Variant  string    // part of the run's identity

	// Resume skips the jobs completed by an unfinished invocation. Without Resume, OnUnfinished is
	// called once if such an invocation exists, and the old results are kept until replaced.
	Resume       bool
	OnUnfinished func()
	// StoresOutputs lets Resume pass the outputs of skipped jobs to the Sink again.
	StoresOutputs bool
	// SkipsJobs is set if Config.Inputs omits finished jobs. At the end, the run then also forgets the
	// omitted jobs.
	SkipsJobs bool

	Attempts int           // of one job, without a delay between them; 0 means 1
	Grace    time.Duration // see command.Command
	FitsJobs bool          // lower Config.Jobs to the limit on open files without a notice
}

// Launcher builds the commands of a Frontend, and is called concurrently.
type Launcher interface {
	// Words returns the command that identifies a job, independently of the slot.
	Words(input.Record) []string
	// Launch returns the command of a job for a slot on a host, or on this machine if host is nil.
	Launch(r input.Record, slot int, host *link.Host) (Launch, error)
}

// Launch is a command ready to be executed.
type Launch struct {
	Path string
	Args []string
	Env  []string // added to the environment of the run
	Dir  string   // "" means the current directory
	Line string   // the command as a line for a shell; set only for printing or logging

	// On a host, Remote and Files replace Dir. The run sets the slot, the command and the limits in Remote.
	Remote link.Job
	Files  []link.File
}

// maxStoredBytes bounds the outputs stored for crash recovery by an invocation of a Frontend. A
// pipeline may pass on far more data than the disk has room for.
const maxStoredBytes = 1 << 30

// mayStore reports whether the node keeps an output of a Frontend, and accounts for the size. Outputs of
// at most maxJournalOutput bytes are small enough not to count.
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
