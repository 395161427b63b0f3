package run

import (
	"slices"
	"strings"
	"sync/atomic"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/run/fileglob"
	"workmanager/node/run/input"
	"workmanager/node/run/journal"
	"workmanager/node/run/output"
	"workmanager/node/run/rules"
	"workmanager/node/run/shared"
)

// jobSpec is what follows from an input and the command. Apart from receiver, it does not change after the
// frontend has made it.
type jobSpec struct {
	input.Record
	name       string
	occurrence int // 1 for the first input with this name
	hash       journal.Hash
	words      []string           // the command with the input inserted verbatim, from which the key derives
	args       []string           // the command as it is executed
	isQuoted   bool               // the input is quoted in a shell script
	target     *output.Target     // the file of --out; nil means stdout
	returns    []fileglob.Pattern // see Config.Return
	invalid    error              // why the input cannot become a command

	// receiver is set for each attempt on a host that returns files, and is otherwise nil.
	receiver *receiver
}

// origin describes who has produced a job's result.
type origin int

const (
	fromAttempt origin = iota // this process; also before there is a result
	fromEarlier               // an earlier invocation
	fromWorker
)

// stage describes how much of a job's end the user has seen.
type stage int

const (
	pending  stage = iota
	reported       // the job log, the halt condition and the Sink have the last attempt
	printed        // the Sink has the output too
)

// job is the progress of one job. One goroutine at a time works on it.
type job struct {
	*jobSpec
	id jobs.ID
	// record is the job's latest record, or the basis of the next one. It is nil until the job is planned.
	record      *journal.Record
	reason      rules.Reason // why the job runs
	explanation string       // of reason, for the user
	origin      origin
	stage       stage

	attempts attempts
	request  *waiter // for a slot
	slot     *grant

	held  *command.Output // an output that waits to be printed
	bytes int64
	err   error

	isAhead bool          // the job counts towards maxReused
	isFirst chan struct{} // closed when all earlier jobs are delivered
	ended   chan struct{} // closed when the job is ready for delivery

	// Other goroutines read these to explain a wait.
	waitReason atomic.Pointer[string]
	remote     atomic.Pointer[shared.Job] // nil in a local run
}

// attempts is the history of a job's attempts in this invocation.
type attempts struct {
	failures  int
	log       string   // a hash of the last failure's output
	announced string   // the last failure that a notice has described; see describe
	remote    jobs.Try // the last attempt that the node knows
	// revision, unless 0, is that of the record of a success. See Policy.RepeatsJobs.
	revision uint32
	// TargetBefore is the target before the first attempt.
	targetBefore *journal.Stamp
	// ReturnsBefore has the matches of --return before the first attempt.
	returnsBefore [][]journal.File
	inodes        map[string]uint64 // of the input and the cells, before the latest attempt
	// entry is the attempt in progress, for the journal of results.
	entry *journal.Attempt
	// SetAside has the results that get another name before the first attempt. See decision.
	setAside []string
	// placeErr is why the target of a recorded output could not be written. A resume tries only that again.
	placeErr error

	// These are for runs with hosts.
	claim      claim
	blamed     []string // the machines of claim.failedOn against which the failure counts if the job passes
	moves      int      // attempts that did not count
	losses     int      // hosts that were lost during an attempt
	wasCleared bool     // see hostPool.startProbation
}

func newJob(s *jobSpec) *job {
	return &job{jobSpec: s, isFirst: make(chan struct{}), ended: make(chan struct{})}
}

// setWaitReason records why the job waits, for the user. "" clears the reason.
func (j *job) setWaitReason(reason string) {
	if reason == "" {
		j.waitReason.Store(nil)
		return
	}
	j.waitReason.Store(new(reason))
}

// outputName returns the name of the job's target, or "".
func (j *jobSpec) outputName() string {
	if j.target == nil {
		return ""
	}
	return j.target.Name
}

// namesTarget reports whether the command contains the name of the job's target, and so probably
// writes the file itself.
func (j *jobSpec) namesTarget() bool {
	name := strings.TrimPrefix(j.target.Name, "./")
	return len(j.words) > 0 && slices.ContainsFunc(j.words[1:], func(word string) bool { return containsPath(word, name) })
}

// containsPath reports whether path is a whole word, or the value of an option, within text.
func containsPath(text, path string) bool {
	for rest := text; ; {
		before, after, found := strings.Cut(rest, path)
		if !found {
			return false
		}
		before = strings.TrimSuffix(before, "./")
		isShortOption := len(before) == 2 && before[0] == '-'
		startsWord := before == "" || isShortOption || strings.ContainsAny(before[len(before)-1:], " \t\n'\"=>:")
		endsWord := after == "" || strings.ContainsAny(after[:1], " \t\n'\";&|)")
		if startsWord && endsWord {
			return true
		}
		rest = rest[len(rest)-len(after)-len(path)+1:]
	}
}
