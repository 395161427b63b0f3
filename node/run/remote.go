package run

import (
	"context"
	"errors"
	"time"

	"workmanager/jobs"
	"workmanager/node/run/journal"
	"workmanager/node/run/pool"
)

// This file has the interfaces through which other machines take part in a run.

// Hosts adds the slots of other machines to a run. Package hosts implements it.
type Hosts interface {
	// Exports reports whether a variable has this machine's value on the hosts without --env.
	Exports(variable string) bool
	// Prepare finds what the hosts need. It precedes the methods below.
	Prepare(HostRun) error
	// Run keeps the hosts in the pool until ctx is done, and ends the run if jobs wait in vain.
	Run(ctx context.Context)
	// WaitReason returns why there is no slot yet, or "".
	WaitReason() string
	NewJob(*Job) HostJob
}

// HostJob follows the attempts of one job in a run with hosts.
type HostJob interface {
	// Begin and End enclose each attempt, also on this machine. End returns the attempt's error, which
	// is ErrMoved if the attempt does not count. elapsed includes the transfers.
	Begin()
	End(ctx context.Context, x *Execution, elapsed time.Duration) error
	// Launch adapts the command to the host of the job's slot, on which Execute then runs it.
	Launch(*Launch) error
	Slot
}

// ErrMoved is the error of an attempt that another slot repeats without using a retry.
var ErrMoved = errors.New("the job moves to another slot")

// HostRun is what Hosts gets of a run.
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
	WarnOfGaps func(pool.Sharing)
	Abort      func(error)
}

// Node keeps the jobs and outputs of a run with --node. Package shared implements it.
type Node interface {
	// Join precedes the other methods. It makes cfg.Worker unique if necessary, and returns the run's context.
	Join(ctx context.Context, cfg *Config) context.Context
	// HasRun reports whether the node has a job with the given tag, and EachJob calls f for each, oldest first.
	HasRun(ctx context.Context, tag string) bool
	EachJob(ctx context.Context, tag string, f func(jobs.View)) error
	// Discard removes the jobs of a run that starts over.
	Discard(ctx context.Context, tag string)
	NewBackend(context.Context, NodeRun) Backend
}

// NodeRun is what the Backend of a Node gets of a run.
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
