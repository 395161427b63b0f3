package runner

import (
	"time"

	"workmanager/node/runner/rules"
)

// Policy holds the behaviour that differs between the front ends.
type Policy struct {
	Retry rules.Retry

	// RunsAlone gives concurrent invocations of one command separate runs, instead of sharing their jobs.
	// Variant is then part of the run's identity.
	RunsAlone bool
	Variant   string
	// RepeatsJobs runs the finished jobs of an unfinished run again, and keeps the old results until they are replaced.
	// RepeatNotice, unless empty, is printed before the first such job.
	RepeatsJobs  bool
	RepeatNotice string
	// UsesHistory reuses the results of finished runs too. NoRecordNotice is printed before the first job that no run has
	// recorded.
	UsesHistory    bool
	NoRecordNotice string

	// EndsDespiteFailures finishes a run whose jobs have all ended, even if some have failed.
	EndsDespiteFailures bool
	// EndsWithReader finishes a run when its stdout is closed, as after "| head".
	EndsWithReader bool
	// ForgetsAllJobs makes all jobs of the run journal.Forgotten when an invocation finishes, even those that are not in
	// Config.Inputs.
	ForgetsAllJobs bool

	Storage Storage
	// NeedsRecord stops the run if the journal cannot be written. Otherwise the run continues without one.
	NeedsRecord bool
	// TracksFiles makes directories count as inputs, syncs the record of a job that has changed its input, and
	// reports the files that a job has left on a host.
	TracksFiles bool
	// RefusesOutdated refuses a resume that would reuse an outdated result; see rules.JudgeResume.
	RefusesOutdated bool
	// FailsOnLoss fails a job whose program has exited with 0 if a child was killed, or if a changed file is not returned
	// because all jobs need it.
	FailsOnLoss bool

	// PrintsInOrder prints stdout from the journal, in the order of the inputs. Otherwise the Sink gets it
	// when the attempt ends.
	PrintsInOrder bool
	// PrintsFailedOutput gives the Sink the whole stdout of a failed attempt.
	PrintsFailedOutput bool
	// PrintsCutOff gives the Sink the attempts that the run has stopped.
	PrintsCutOff bool
	// AnnouncesResume prints notices about earlier progress and about a slow start.
	AnnouncesResume bool
	// FitsJobs silently lowers Config.Jobs to fit the open-file limit.
	FitsJobs bool

	// KeepsChildren and Grace: see command.Command.
	KeepsChildren bool
	Grace         time.Duration
}

// Storage describes which outputs the journal keeps for a resume.
type Storage int

const (
	StoreAll Storage = iota
	// StoreSome keeps outputs up to a total of maxStoredBytes. A pipeline may pass on far more data than the
	// disk has room for. A resume runs the other jobs again.
	StoreSome
	// StoreNone keeps no output. A resume skips the finished jobs without printing them.
	StoreNone
)

const maxStoredBytes = 1 << 30

// runPolicy returns the policy of "workmanager run".
func runPolicy(cfg *Config) Policy {
	return Policy{
		Retry:       rules.Retry{Retries: cfg.Retries},
		NeedsRecord: true, TracksFiles: true, PrintsInOrder: !cfg.LineBuffer, PrintsCutOff: true, AnnouncesResume: true,
		RefusesOutdated: true, FailsOnLoss: true,
	}
}
