package run

import (
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/agent"
	"workmanager/node/internal/legacy"
	"workmanager/node/link"
	"workmanager/node/run/input"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
)

// job is the work for one input, driven by a single goroutine at a time. The node knows the job by an
// idempotency key, and the journal (the run's log on this machine) by jobHash. An invocation is one
// process's work on the run; a later invocation resumes the run.
type job struct {
	jobSpec

	isFirst chan struct{} // closed when all earlier jobs are delivered
	ended   chan struct{} // closed when the job is ready for delivery

	// entry is the job's latest entry in the journal, or the entry to be written.
	entry      legacy.Entry
	isReused   bool // an earlier invocation wrote entry, and the result is still valid
	hasHistory bool // the journal knows the key from an earlier invocation
	mustRedo   bool // the result under the present key is unusable

	observedAt      time.Time // when status was received
	status          Status
	isOpenToWorkers bool           // workers may lease the job
	isAttached      bool           // the job was submitted with files, so a worker may have run the job
	wasDoneBefore   bool           // the job had completed before this invocation's first status
	hasStatus       bool           // status comes from this invocation and the present key
	mayReopen       bool           // a failure at the node comes from an earlier invocation
	slot            *grant         // held by the job, or nil
	result          *agent.Result  // a success not yet accepted by the node
	failure         error          // of the latest attempt on this machine
	failures        int            // failed attempts on this machine
	seenTries       int            // attempts by workers already reported to the user
	resubmits       int            // after recoverable errors
	refusals        int            // temporary refusals by the node
	fetchErrors     int            // downloads without an output
	notBefore       time.Time      // until then the job is left to workers
	arriving        time.Time      // since when the node has been waiting for a blob from its peer
	targetWas       *journal.Stamp // the target before the first attempt
	isTooLarge      bool           // the node has refused the input as too large
	isLocked        bool           // in the journal
	wroteTarget     bool           // the program wrote the target in an earlier invocation
	hasChangedInput bool           // the program changed or removed the input
	isTargetWritten bool           // the target has the output
	isPrinted       bool           // the sink has the output
	isReported      bool           // the sink and the job log have the end of the job
	isCounted       bool           // the outcome has counted towards Config.Halt
	keepsEntry      bool           // the journal keeps an earlier result until replaced
	placeError      error          // why the target could not be written

	// These are for runs with hosts (machines reached by ssh or Slurm).
	claim      claim
	attempts   int  // failed attempts that count towards Frontend.Attempts
	moves      int  // attempts that did not count
	losses     int  // hosts that were lost during an attempt
	wasCleared bool // see hostPool.startProbation

	// explainWaits reads these fields while the job is driven.
	submitted  atomic.Pointer[jobs.ID]
	waitReason atomic.Pointer[string]

	held  *command.Output // an output waiting to be printed
	bytes int64
	err   error
}

// jobSpec is the part of a job that follows from the input and the command.
type jobSpec struct {
	input.Record
	name       string
	occurrence int            // 1 for the first input with this name
	words      []string       // the command with the input inserted verbatim, from which the key derives
	args       []string       // the command as it is executed
	isQuoted   bool           // the input is quoted in a shell script
	target     *output.Target // the file of --out; nil means stdout
	returns    []link.Pattern // see Config.Return
}

func newJob(s jobSpec) *job {
	return &job{
		jobSpec: s, isFirst: make(chan struct{}), ended: make(chan struct{}),
		entry: legacy.Entry{Job: jobHash(s.name, s.occurrence), Name: jobs.Arg(s.name), IsFile: s.IsFile},
	}
}

// jobHash identifies a job in the journal, independently of the input's state.
func jobHash(name string, occurrence int) string {
	return identity(name, strconv.Itoa(occurrence))[:20]
}

// namesTarget reports whether the command contains the name of the job's output file, and so
// probably writes the file itself.
func (j *job) namesTarget() bool {
	return len(j.words) > 0 && slices.ContainsFunc(j.words[1:], func(word string) bool {
		name := strings.TrimPrefix(j.target.Name, "./")
		for rest := word; ; {
			before, after, found := strings.Cut(rest, name)
			if !found {
				return false
			}
			before = strings.TrimSuffix(before, "./")
			if (before == "" || strings.ContainsAny(before[len(before)-1:], " \t\n'\"=>:") || len(before) == 2 && before[0] == '-') &&
				(after == "" || strings.ContainsAny(after[:1], " \t\n'\";&|)")) {
				return true
			}
			rest = rest[len(rest)-len(after)-len(name)+1:]
		}
	})
}

// waitFor records why the job waits, for the user. "" clears the reason.
func (j *job) waitFor(reason string) {
	if reason == "" {
		j.waitReason.Store(nil)
		return
	}
	j.waitReason.Store(&reason)
}
