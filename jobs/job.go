package jobs

import (
	"encoding/hex"
	"time"
)

// Value is a SHA-512 hash, such as one of a chain. It is shown as 128 hexadecimal digits.
type Value [64]byte

// String returns the value in lower-case hexadecimal.
func (v Value) String() string { return hex.EncodeToString(v[:]) }

// ParseValue reads 128 hexadecimal digits, upper or lower case.
func ParseValue(s string) (Value, error) {
	var v Value
	if len(s) != 2*len(v) {
		return v, Invalid("query", "value", "value_error.hex", "has %d characters, a value has %d hexadecimal digits", len(s), 2*len(v))
	}
	if _, err := hex.Decode(v[:], []byte(s)); err != nil {
		return Value{}, Invalid("query", "value", "value_error.hex", "is not hexadecimal: %v", err)
	}
	return v, nil
}

// Progress is a position in a chain: the value after Done iterations. Reports, checkpoints and leases
// each have one.
type Progress struct {
	Done  uint64
	Value Value
}

// Job is a job's row: everything that is stored and replicated. Methods return a changed copy.
type Job struct {
	ID ID
	// V1 is the SHA-512 of a hash job's data, or of a program job's action. It is zero in a purged job.
	V1         Value
	Iterations uint64
	// Priority is from 0 to MaxPriority. Jobs with a higher priority run first.
	Priority uint8
	// Kind is the type of a program job, whose other state is in a Task. It is empty for a hash job.
	Kind string

	// Owner is the client that submitted the job. It is empty if an operator did, or if the node has no
	// authentication.
	Owner     string
	Origin    string // the node that accepted the job
	CreatedAt time.Time
	GCAfter   time.Time // retention starts at the later of GCAfter and CreatedAt

	Rank     Rank
	Result   Value  // the value of a completed job, until it is purged
	Err      string // why a failed job failed, until it is purged
	Verified bool   // the result was recomputed after an integrity alarm
	DoneAt   time.Time
	Pulled   bool // a consuming pull has returned the result
	Purged   bool // the owner has erased the job
	// Missing means that the job's input was lost with a disk. Such a job is Failed, and any other row
	// of the job wins a merge. Expired means that the output is no longer stored. Both apply only to
	// program jobs.
	Missing, Expired bool

	// Checkpoint is where an open hash job resumes. Its Done is 0 if there is no checkpoint.
	Checkpoint Progress
	Attempts   uint32 // the number of leases granted
	Lost       uint32 // the number of workers lost since the job last made progress
	Restarts   uint32 // the number of rollbacks because a checkpoint proved wrong
	// Retries counts how often the job was reopened after it had failed; see Job.Retry. It is not the
	// option "retries" of a program job, which allows automatic attempts and is stored in Task.Retries.
	Retries uint32

	// Keep is the number of checkpoints that the owner asked to keep, from 0 to MaxKeep. Rungs has
	// those that are known so far, from the start of the chain.
	Keep  uint16
	Rungs Rungs
	// ResumedFrom is the number of iterations that were skipped because another job had computed them.
	// It is 0 if the whole chain was computed.
	ResumedFrom uint64

	Home     string // the node that may lease a hash job
	OwnEpoch uint64 // the number of times that Home has changed
}

// New returns a job for data whose SHA-512 is v1, or an *Error if iterations or priority is out of range.
// It is the only constructor. Born completes a hash job of one iteration, because v1 is its value.
func New(id ID, v1 Value, iterations uint64, priority int) (Job, error) {
	if err := CheckIterations(iterations); err != nil {
		return Job{}, err
	}
	if priority < 0 || priority > MaxPriority {
		return Job{}, Invalid("body", "priority", "value_error.number", "%d is not from 0 to %d", priority, MaxPriority)
	}
	return Job{ID: id, V1: v1, Iterations: iterations, Priority: uint8(priority)}, nil
}

// CheckIterations returns an *Error unless n is from 1 to MaxIterations.
func CheckIterations(n uint64) error {
	if n < 1 || n > MaxIterations {
		return Invalid("query", "iterations", "value_error.number", "%d is not from 1 to %d (2^53)", n, uint64(MaxIterations))
	}
	return nil
}

// Born sets a new job's origin and home to the accepting node, and the creation time to now. A program
// job has no home. The job is completed at once if the value is already known: the job has one
// iteration, arrives completed, or known is not nil.
func (j Job) Born(node string, now time.Time, known *Value) Job {
	j.Origin, j.Home, j.CreatedAt = node, node, now
	if j.Kind != "" {
		j.Home = "" // any node may lease the job
	}
	if j.Iterations == 1 && j.Kind == "" {
		known = &j.V1
	}
	if j.Rank == Completed {
		known = &j.Result
	}
	if known != nil {
		v := *known
		j.Rank, j.Result = Open, Value{}
		j, _ = j.Complete(v, now)
	}
	return j
}

// Remaining returns the number of iterations after the checkpoint. It is 0 for a program job and for a
// job that has ended.
func (j Job) Remaining() uint64 {
	if j.Ended() || j.Kind != "" {
		return 0
	}
	return j.Iterations - j.Start().Done
}

// Durability tells whether a write is on the disks of both nodes or of one.
type Durability struct {
	Both   bool   // both databases have synced the write to disk
	Reason string // why Both is false
}

// String returns the value of the Workmanager-Durability header.
func (d Durability) String() string {
	if d.Both {
		return "both"
	}
	return "local"
}

// Ack is the durability that a client requires before the response.
type Ack string

// AckDefault waits for the peer for a bounded time, and then reports the durability that was reached.
// AckBoth fails unless both nodes have the write. AckLocal does not wait for the peer.
const (
	AckDefault Ack = ""
	AckBoth    Ack = "both"
	AckLocal   Ack = "local"
)

// Outcome is the result of a write for one job of a batch.
type Outcome struct {
	Job Job
	// Existed means that an earlier submission with the same idempotency key created the job.
	Existed bool
	// Ticket identifies the lease that a TaskSpec requested. It is empty if no lease was granted.
	Ticket string
	// LSeq is the position of the job's row in this node's feed.
	LSeq       LSeq
	Durability Durability
	// Task is the state of a program job after a worker's report.
	Task *Task
	// Defaults are those that the node has applied to a submitted program job.
	Defaults KindDefaults
	// Err is why the write failed for this job. The rest of the batch continues.
	Err error
}

// View is a job as it is shown to its owner: the row and, for a running job, the state of its lease.
type View struct {
	Job
	Leased     bool
	Done       uint64  // the iterations last reported as done; Iterations for a completed job
	Rate       float64 // iterations per second; 0 if unknown
	Worker     string  // the worker that holds the lease
	Durability Durability
	Task       *Task  // nil for a hash job
	Arriving   string // the node from which a blob of the job is still being fetched
}

// State returns the state that the API shows.
func (v View) State() State { return StateOf(v.Rank, v.Leased) }

// FailureText returns the error of a failed job, or a notice that a purge has erased it.
func (v View) FailureText() string {
	if v.Err == "" {
		return "its error was purged"
	}
	return v.Err
}

// ETA returns the time that the remaining iterations take at the current rate, or 0 if it is unknown.
func (v View) ETA() time.Duration {
	if v.Ended() || v.Rate <= 0 || v.Done >= v.Iterations {
		return 0
	}
	s := float64(v.Iterations-v.Done) / v.Rate
	if s > float64(maxETA/time.Second) {
		return maxETA
	}
	return time.Duration(s * float64(time.Second))
}

// maxETA is close to the largest time.Duration. A chain may take longer.
const maxETA = 290 * 365 * 24 * time.Hour

// ListQuery is a request for a page of jobs.
type ListQuery struct {
	Owner  string  // "" selects the jobs of all owners
	State  State   // "" selects all states
	Limit  int     // the size of the page, from 1 to Limits.ListJobs
	After  string  // the Cursor of the previous page; "" selects the first page
	Filter *Filter // nil selects all jobs, in the default order for State
}

// List is a page of jobs. Cursor selects the next page, and More reports whether further jobs existed
// when this page was read. A page may have fewer jobs than requested, or none, although More is true.
type List struct {
	Jobs   []View
	Cursor string
	More   bool
	Apart  string // why jobs of the peer may be missing; "" if the list is complete

	Matched Matched // set by the client, for the first page of a search for jobs with a Filter.Waiting
}

// ResultsQuery is a request for the results after a cursor, in the order in which this node stored them.
// If there is no such result, the node waits up to Wait for one.
type ResultsQuery struct {
	Owner string // "" selects the results of all owners
	Kind  string // "" selects hash jobs
	After string
	Limit int
	Wait  time.Duration
	// PeerBoot identifies the current start of the peer, if the peer is connected. The node sets it.
	PeerBoot ID
}

// Result is the value of a completed job, as clients pull it or read it from the stream of results.
type Result struct {
	ID         ID
	Value      Value
	Iterations uint64
	DoneAt     time.Time
}

// Results is a page of results. Restarted means that the cursor was invalid, or that retention has
// deleted results after it. Then results may be repeated or missing.
type Results struct {
	Results   []Result
	Cursor    string
	More      bool
	Restarted bool
}

// EndedPage is a page of the program jobs that have completed, failed or been cancelled. The other
// fields are as in Results.
type EndedPage struct {
	Jobs      []View
	Cursor    string
	More      bool
	Restarted bool
}

// Counts has the number of jobs in each state. The transaction that changes a job updates them.
type Counts struct {
	Open, Failed, Cancelled, Completed int64
	Pulled                             int64
	Remaining                          Work // the iterations that the open jobs still need
	OldestOpen                         time.Time
}

// Total returns the number of rows.
func (c Counts) Total() int64 { return c.Open + c.Failed + c.Cancelled + c.Completed }
