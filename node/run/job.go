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
	"workmanager/node/run/input"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
)

// job is the work for one input. One goroutine at a time drives a job.
type job struct {
	input.Record
	name       string
	occurrence int            // 1 for the first input with this name
	words      []string       // the command with the input inserted verbatim, from which the key derives
	args       []string       // the command as it is executed
	isQuoted   bool           // the input is quoted in a shell script
	target     *output.Target // nil means stdout

	isFirst chan struct{} // closed when all earlier jobs are delivered
	ended   chan struct{} // closed when the job is ready for delivery

	// entry is the job's latest entry in the journal, or the one to be written.
	entry      journal.Entry
	isReused   bool // an earlier invocation wrote entry, and its result is still valid
	hasHistory bool // the journal knows the key from an earlier invocation
	mustRedo   bool // the result under the present key is unusable

	status          Status
	isOffered       bool           // workers may lease the job
	isAttached      bool           // the job at the node has its files, so a worker may have run it
	wasDoneBefore   bool           // the job had completed when this invocation first saw it
	hasSeen         bool           // status comes from this invocation and the present key
	mayReopen       bool           // a failure at the node comes from an earlier invocation
	slot            *numberedSlot  // held by the job, or nil
	result          *agent.Result  // a success that the node has not accepted yet
	failure         error          // of the latest attempt on this machine
	failures        int            // attempts that failed on this machine
	seenTries       int            // attempts by workers that were reported
	resubmits       int            // after recoverable errors
	fetchErrors     int            // downloads that found no output
	notBefore       time.Time      // until then the job is left to workers
	arriving        time.Time      // since when the node has been waiting for a blob from its peer
	targetWas       *journal.Stamp // the target before the first attempt
	isTooLarge      bool           // the node has refused the input for its size
	isLocked        bool           // in the journal
	wroteTarget     bool           // the program wrote the target in an earlier invocation
	hasChangedInput bool           // the program changed or removed its input
	isPlaced        bool           // the target has the output
	isPrinted       bool           // the sink has the output
	isReported      bool           // the sink and the job log know that the job has ended
	isCounted       bool           // the outcome has counted towards Config.Halt
	keepsEntry      bool           // the journal keeps an earlier result until this job has a new one
	placeError      error          // why the target could not be written

	// The explainer reads these while the job is driven.
	submitted  atomic.Pointer[jobs.ID]
	waitReason atomic.Pointer[string]

	held  *command.Output // an output that waits to be printed
	bytes int64
	err   error
}

func newJob(r input.Record, occurrence int) *job {
	name := r.Name()
	return &job{
		Record: r, name: name, occurrence: occurrence, isFirst: make(chan struct{}), ended: make(chan struct{}),
		entry: journal.Entry{Job: jobHash(name, occurrence), Name: jobs.Arg(name), IsFile: r.IsFile},
	}
}

// jobHash identifies a job in the journal, whatever the state of its input.
func jobHash(name string, occurrence int) string {
	return identity(name, strconv.Itoa(occurrence))[:20]
}

// namesTarget reports whether the command contains the name of the job's output file, and so
// probably writes that file itself.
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

// waitFor records why the job waits, for the explainer. "" clears the reason.
func (j *job) waitFor(reason string) {
	if reason == "" {
		j.waitReason.Store(nil)
		return
	}
	j.waitReason.Store(&reason)
}
