package runner

import (
	"slices"
	"strings"
	"sync/atomic"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/node/runner/fileglob"
	"workmanager/node/runner/input"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/output"
	"workmanager/node/runner/pool"
	"workmanager/node/runner/rules"
)

// JobSpec is the part of a job that derives from an input and the command. It is immutable once the frontend has built it.
type JobSpec struct {
	Input      input.Record
	Name       string
	occurrence int // 1 for the first input with this name
	Hash       journal.Hash
	Words      []string           // the command with the input inserted verbatim, from which the key derives
	Args       []string           // the command as it is executed
	IsQuoted   bool               // the input is quoted throughout a shell script, even as the first word of a command
	Target     *output.Target     // the file of --out; nil means stdout
	Returns    []fileglob.Pattern // see Config.Return
	invalid    error              // why the input cannot become a command
}

// Origin describes who has produced a job's result.
type Origin int

const (
	FromAttempt Origin = iota // this process; also before there is a result
	FromEarlier               // an earlier invocation
	FromWorker
)

// stage describes how much of a job's outcome has been reported to the user.
type stage int

const (
	pending  stage = iota
	reported       // the last attempt was passed to the job log, the halt condition and the Sink
	printed        // the output was passed to the Sink too
)

// Job is the progress of one job. One goroutine at a time works on it.
type Job struct {
	*JobSpec
	ID jobs.ID
	// Record is the job's latest record, or the basis of the next one. It is nil until the job is planned.
	Record      *journal.Record
	Reason      rules.Reason // why the job runs
	explanation string       // Reason as text for the user
	Origin      Origin
	stage       stage
	unwatched   *rules.UnwatchedInput // see rules.Decision

	attempts attempts
	request  *pool.Waiter // the pending request for a slot
	Slot     *pool.Grant
	// PlaceErr is why the job's stored output could not be written to its target. A resume repeats only that write.
	PlaceErr error
	LastTry  jobs.Try // the last attempt that the node has recorded

	// These fields are for runs with hosts. Arrivals is nil unless the attempt is on a host that returns files.
	onHosts  HostJob    // follows the job's attempts, and executes those on hosts
	Claim    pool.Claim // the job's requirements for a slot
	Arrivals *Arrivals

	Held  *command.Output // an output that waits to be printed
	Bytes int64
	err   error

	isCountedAsReused bool          // the job counts towards maxReused
	IsFirst           chan struct{} // closed when all earlier jobs are delivered
	ended             chan struct{} // closed when the job is ready for delivery

	// Other goroutines read the next two fields, to report why the job waits.
	waitReason atomic.Pointer[string]
	Remote     atomic.Value // private state of a Node's Backend
}

// Arrivals describes the files that a host returns for one attempt.
type Arrivals struct {
	Owner     string         // see output.Stage
	Names     []string       // the names of all files received from the host
	Delivered []journal.File // the files that a successful attempt has moved into place
}

// attempts is the history of a job's attempts in this invocation.
type attempts struct {
	failures           int
	log                string // a hash of the last failure's output
	lastReportedReason string // the last failure that a notice has described; see describe
	// revision, unless 0, is the revision to give the job's Done record. See Policy.RepeatsJobs.
	revision uint32
	// targetBefore is the state of the target before the first attempt.
	targetBefore *journal.Stamp
	// returnsBefore has the matches of --return before the first attempt.
	returnsBefore [][]journal.File
	inodes        map[string]uint64 // inode numbers of the files named by the input and its cells, before the latest attempt
	isOutputCell  map[string]bool   // see findOutputCells
	// leftByFailure has the declared results that the failed attempts have written, as they left them.
	leftByFailure []journal.File
	returned      []journal.File // see claimReturned
	// These two describe the successful attempt: whether an input changed while it ran, which puts its results in doubt, and
	// the doubts of an earlier success about results that it has not touched.
	hasReplacedInput bool
	inheritedDoubts  []journal.Doubt
	// entry is the attempt in progress, for the journal of results.
	entry *journal.Attempt
	// namesToBackUp lists the results to rename to backups before the first attempt. See rules.Decision.
	namesToBackUp []string
	outdated      []string // see rules.Decision
}

func newJob(s *JobSpec) *Job {
	return &Job{JobSpec: s, IsFirst: make(chan struct{}), ended: make(chan struct{})}
}

// setWaitReason records why the job waits, for the user. "" clears the reason.
func (j *Job) setWaitReason(reason string) {
	if reason == "" {
		j.waitReason.Store(nil)
		return
	}
	j.waitReason.Store(new(reason))
}

// OutputName returns the name of the job's target, or "".
func (j *JobSpec) OutputName() string {
	if j.Target == nil {
		return ""
	}
	return j.Target.Name
}

// namesTarget reports whether the command contains a name of the job's target, and so probably
// writes the file itself.
func (j *JobSpec) namesTarget() bool {
	dropDots := func(text string) string { return strings.ReplaceAll(text, "/./", "/") } // out/{} has one for the input ./a
	isInArgs := func(name string) bool {
		return slices.ContainsFunc(j.Words[1:], func(word string) bool { return containsPath(dropDots(word), dropDots(name)) })
	}
	return len(j.Words) > 0 && slices.ContainsFunc(j.Target.Spellings(), isInArgs)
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
