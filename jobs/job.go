package jobs

import (
	"encoding/hex"
	"time"
)

// Value is the value at one point of a chain: 64 bytes, shown as 128 hexadecimal digits.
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

// Progress is a position in a chain: the value after Done iterations, as used in reports, checkpoints
// and leases.
type Progress struct {
	Done  uint64
	Value Value
}

// Job is a job's row: everything that is stored and replicated. Methods return a changed copy.
type Job struct {
	ID         ID
	V1         Value // SHA-512(data); zero once purged
	Iterations uint64
	Priority   uint8  // 0..MaxPriority, higher first
	Kind       string // of work of the user's own, "" for a chain; see Task

	Owner     string // the client that submitted it, "" for an operator or without authentication
	Origin    string // the node that accepted the job
	CreatedAt time.Time
	GCAfter   time.Time // retention counts from the later of this and CreatedAt

	Rank     Rank
	Result   Value  // if Completed and not Purged
	Err      string // if Failed
	Verified bool   // the result was recomputed after an alarm
	DoneAt   time.Time
	Pulled   bool // handed out by a consuming pull
	Purged   bool // erased by its owner
	// Missing means that the job's input was lost with a disk. Such a job is Failed, and any other row
	// of the job wins a merge. Expired means that the output is no longer stored. Both apply only to
	// program jobs.
	Missing, Expired bool

	Checkpoint Progress // if Open; Done is 0 if there is none
	Attempts   uint32   // leases given
	Lost       uint32   // workers lost since the last progress
	Restarts   uint32   // rollbacks because a checkpoint proved wrong
	Retries    uint32   // retries after a failure

	Keep        uint16 // how many checkpoints to keep, 0..MaxKeep
	Rungs       Rungs  // the first of them, as far as they are known
	ResumedFrom uint64 // iterations that were not computed, since another job had them; 0: computed from the data

	Home     string // the node that may lease it
	OwnEpoch uint64 // how often the home has changed
}

// New returns a job for data whose SHA-512 is v1. New is the only constructor, and checks the values
// that validation by type cannot. A job of one iteration starts completed, since v1 is the value.
func New(id ID, v1 Value, iterations uint64, priority int) (Job, error) {
	if err := CheckIterations(iterations); err != nil {
		return Job{}, err
	}
	if priority < 0 || priority > MaxPriority {
		return Job{}, Invalid("body", "priority", "value_error.number", "%d is not from 0 to %d", priority, MaxPriority)
	}
	return Job{ID: id, V1: v1, Iterations: iterations, Priority: uint8(priority)}, nil
}

// CheckIterations returns an *Error naming the range if n is outside it.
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

// Remaining returns the iterations still to be computed, from the checkpoint.
func (j Job) Remaining() uint64 {
	if j.Ended() || j.Kind != "" {
		return 0
	}
	return j.Iterations - j.Start().Done
}

// Durability is the guarantee of a successful response.
type Durability struct {
	Both   bool   // fsynced in both databases
	Reason string // why not, if Both is false
}

// String returns the word of the Workmanager-Durability header.
func (d Durability) String() string {
	if d.Both {
		return "both"
	}
	return "local"
}

// Ack is the durability that a client requires before the response.
type Ack string

// AckDefault waits a bounded time for the peer and then reports the durability
// reached. AckBoth fails rather than promise less, AckLocal does not wait.
const (
	AckDefault Ack = ""
	AckBoth    Ack = "both"
	AckLocal   Ack = "local"
)

// Outcome is the outcome of one job of a batch.
type Outcome struct {
	Job        Job
	Existed    bool   // the Idempotency-Key was used for this job before
	Ticket     string // of the lease that an Order asked for, "" if there is none
	LSeq       LSeq   // of its row
	Durability Durability
	Task       *Task // of a program job, after a worker's report
	Err        error // of this job only; the rest of the batch continues
}

// View is a job as shown to the owner: the row and, for a running job, data from the home's lease
// table.
type View struct {
	Job
	Leased     bool
	Done       uint64  // iterations done, as last reported; Iterations if completed
	Rate       float64 // iterations a second, 0 if not known
	Worker     string  // the holder of the lease
	Durability Durability
	Task       *Task  // nil for a hash job
	Arriving   string // the node from which a blob of the job is still being fetched
}

// State returns the state shown.
func (v View) State() State { return StateOf(v.Rank, v.Leased) }

// ETA returns how long the rest takes at the present rate, 0 if not known.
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

// maxETA is about the longest time.Duration holds; a chain may take longer.
const maxETA = 290 * 365 * 24 * time.Hour

// ListQuery asks for a page of jobs.
type ListQuery struct {
	Owner  string  // whose jobs, "" for all
	State  State   // "" is any
	Limit  int     // 1..Limits.ListJobs
	After  string  // the cursor of the page before, "" for the first
	Filter *Filter // nil: all, in the order of their state
}

// List is a page of jobs. Cursor continues after it; More reports whether there
// were more jobs when the page was made. A page may hold fewer than requested,
// even none, while More is true.
type List struct {
	Jobs   []View
	Cursor string
	More   bool
	Apart  string // why jobs of the other node may be missing, "" if none are
}

// ResultsQuery requests results after a cursor, in the order in which this node
// learnt of them. Wait bounds the wait for the first if there is none.
type ResultsQuery struct {
	Owner string // whose jobs' results, "" for all
	Kind  string // of the jobs, "" for chains
	After string
	Limit int
	Wait  time.Duration
	// PeerBoot is the boot of the serving node's peer while that is connected. The node sets it.
	PeerBoot ID
}

// Result is a completed job's value, as clients pull and follow it.
type Result struct {
	ID         ID
	Value      Value
	Iterations uint64
	DoneAt     time.Time
}

// Results is a page of results. Restarted means that the cursor was not valid,
// or that retention has dropped results after it: some may repeat, some may be
// missing.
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

// Counts is the number of jobs, updated in the transactions that change them.
type Counts struct {
	Open, Failed, Cancelled, Completed int64
	Pulled                             int64
	Remaining                          Work // iterations left of the open jobs
	OldestOpen                         time.Time
}

// Total returns the number of rows.
func (c Counts) Total() int64 { return c.Open + c.Failed + c.Cancelled + c.Completed }
