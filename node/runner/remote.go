package runner

import (
	"context"
	"errors"
	"time"

	"workmanager/jobs"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/pool"
)

// This file has the interfaces through which other machines take part in a run.

// Hosts adds the slots of other machines to a run. Package hosts implements it.
type Hosts interface {
	// Exports reports whether a variable has this machine's value on the hosts without --env.
	Exports(variable string) bool
	// Prepare determines what the hosts need. It must be called before the methods below.
	Prepare(HostRun) error
	// Run keeps the hosts in the pool until ctx is done, and ends the run if waiting jobs can never get a slot.
	Run(ctx context.Context)
	// WaitReason returns why there is no slot yet, or "".
	WaitReason() string
	NewJob(*Job) HostJob
}

// HostJob follows the attempts of one job in a run with hosts.
type HostJob interface {
	// Begin and End are called around each attempt, including local ones. End returns the attempt's error, which is
	// ErrMoved if the attempt does not count. elapsed includes the transfers.
	Begin()
	End(ctx context.Context, x *Execution, elapsed time.Duration) error
	// Launch adapts the command to the host of the job's slot, on which Execute then runs it.
	Launch(*Launch) error
	Slot
}

// ErrMoved is the error of an attempt that is rerun in another slot without counting as a retry.
var ErrMoved = errors.New("the job moves to another slot")

// HostRun holds the parts of a run that Hosts uses.
type HostRun struct {
	Config  *Config
	Policy  *Policy
	Dir     Dir
	Command *CommandLine

	Programs   []string        // the program and the scripts that the command names, sorted
	Protected  []string        // further files that no host may replace
	LeftOut    map[string]bool // the files below a directory of --with that the run itself writes
	NamedFiles func(*JobSpec) []NamedFile
	Receipts   *Receipts

	Pool       *pool.Pool
	Window     *Window
	Tally      *Tally
	Suggester  *Suggester
	Warn       func(text string)
	WarnOfGaps func(pool.Sharing) // warns of the variables, files and virtual environments that the hosts lack
	Abort      func(error)
}

// Node keeps the jobs and outputs of a run with --node. Package shared implements it.
type Node interface {
	// Join must be called first. It makes cfg.Worker unique if necessary, and returns the run's context.
	Join(ctx context.Context, cfg *Config) context.Context
	// HasRun reports whether the node has a job with the given tag, and EachJob calls f for each, oldest first.
	HasRun(ctx context.Context, tag string) bool
	EachJob(ctx context.Context, tag string, f func(jobs.View)) error
	// Discard removes the jobs of a run that starts over.
	Discard(ctx context.Context, tag string)
	NewBackend(context.Context, NodeRun) Backend
}

// NodeRun holds the parts of a run that the Backend of a Node uses.
type NodeRun struct {
	Config  *Config
	Tag     string // the run's name in lists
	Dir     Dir
	Command *CommandLine
	Past    journal.Past

	NewShare func(*Job) *LocalShare
	Planner  *Planner
	Recorder *Recorder
	Printer  *Printer
	Backlog  *Backlog

	Window *Window
	Gate   *Gate
	Tally  *Tally
	Logs   *LogWatcher
	Abort  func(error)
}
