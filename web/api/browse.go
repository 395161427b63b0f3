package api

import "time"

// Totals is how many jobs there are in each state.
type Totals struct {
	Queued    int64 `json:"queued"`
	Leased    int64 `json:"leased"`
	Completed int64 `json:"completed"`
	Failed    int64 `json:"failed"`
	Cancelled int64 `json:"cancelled"`
	AtLeast   bool  `json:"at_least,omitempty"` // counting has stopped

	Unsubmitted int64 `json:"unsubmitted,omitempty"` // the part of Queued that active runs have yet to submit
	Growing     bool  `json:"growing,omitempty"`     // an active run is still reading its inputs
}

// JobContent is the input or the output of a job.
type JobContent struct {
	Name      string     `json:"name,omitempty"`
	Bytes     int64      `json:"bytes"`
	Type      string     `json:"type,omitempty"` // as its first bytes look
	KeptUntil *time.Time `json:"kept_until,omitempty"`
}

// JobDetails is what GET /v1/jobs/{id}?details=true adds to a job of a kind.
type JobDetails struct {
	Command    []string    `json:"command,omitempty"`
	Env        []string    `json:"env,omitempty"`   // names only
	Files      []string    `json:"files,omitempty"` // that came along
	Input      *JobContent `json:"input,omitempty"`
	Output     *JobContent `json:"output,omitempty"`
	StderrTail string      `json:"stderr_tail,omitempty"`
	ErrorKey   string      `json:"error_key,omitempty"`
	Cost       float64     `json:"cost,omitempty"` // dollars of its runs, where the fleet's price is known

	Stdin string `json:"stdin,omitempty"` // the source of the program's stdin; "" if it had none
	Dir   string `json:"dir,omitempty"`   // the directory of the job's run
}

// The sources of a program's stdin.
const (
	StdinFile    = "file" // the file with the job's name
	StdinLine    = "line" // the job's name and a newline
	StdinUnknown = "unknown"
)

// Run is the jobs of one command.
type Run struct {
	Run         string     `json:"run"`  // as filters take it
	Name        string     `json:"name"` // without what follows its '~'
	Owner       string     `json:"owner,omitempty"`
	Kinds       []string   `json:"kinds"`
	Totals      Totals     `json:"totals"`
	OutputBytes int64      `json:"output_bytes"`
	StartedAt   time.Time  `json:"started_at"`
	FinishedAt  *time.Time `json:"finished_at,omitempty"`
	LeftSeconds float64    `json:"left_seconds,omitempty"`
	Active      *ActiveRun `json:"active,omitempty"`
	LocalOnly   bool       `json:"local_only,omitempty"` // no worker could take its latest failed jobs
}

// ActiveRun is the progress of a run whose process sends heartbeats. Unlike Totals, it excludes
// jobs of earlier invocations that the process does not need.
type ActiveRun struct {
	Total   int64 `json:"total"`
	Growing bool  `json:"growing,omitempty"`
	Done    int64 `json:"done"`
	Failed  int64 `json:"failed"` // including cancelled jobs
	Slots   int   `json:"slots"`
}

// RunList is the answer of GET /v1/runs: those that go on, and then the latest.
type RunList struct {
	Runs   []Run       `json:"runs"`
	More   bool        `json:"more"`
	Owners []OwnerJobs `json:"owners"` // of the jobs of kinds that match, with or without a run
}

// OwnerJobs is the jobs of one client.
type OwnerJobs struct {
	Owner  string `json:"owner"`
	Totals Totals `json:"totals"`
}

// The verdicts on a Failure.
const (
	VerdictFiles   = "files"   // most have failed alike at two workers: a retry will not help
	VerdictMachine = "machine" // all have failed at one worker, while others succeed
)

// Failure is the jobs that have failed with one error.
type Failure struct {
	ErrorKey  string    `json:"error_key"` // the error, with {} for the job's name and # for long numbers
	Jobs      int64     `json:"jobs"`
	Kinds     []string  `json:"kinds"`
	Workers   []string  `json:"workers"` // of the latest
	FirstAt   time.Time `json:"first_at"`
	LastAt    time.Time `json:"last_at"`
	Verdict   string    `json:"verdict,omitempty"`
	LocalOnly bool      `json:"local_only,omitempty"` // no worker could take the latest
}

// FailureList is the answer of GET /v1/failures, the most frequent first.
type FailureList struct {
	Failures []Failure `json:"failures"`
	More     bool      `json:"more"`
}

// Kind is the jobs of one kind that the caller sees.
type Kind struct {
	Kind        string    `json:"kind"`
	Program     string    `json:"program,omitempty"` // NAME@VERSION that is registered for it
	Totals      Totals    `json:"totals"`
	Workers     []string  `json:"workers"`     // that offer it
	RunSeconds  []float64 `json:"run_seconds"` // of the latest that have completed, ascending
	LeftSeconds float64   `json:"left_seconds,omitempty"`
	Cost        float64   `json:"cost,omitempty"` // dollars of a run, where the fleet's price is known
	Paused      bool      `json:"paused,omitempty"`
}

// KindList is the answer of GET /v1/kinds, the largest first and chains last.
type KindList struct {
	Kinds []Kind `json:"kinds"`
	More  bool   `json:"more"`
}

// JobFilter is the parameters of GET /v1/jobs that choose jobs.
type JobFilter struct {
	State     string   `json:"state,omitempty"`
	Kind      string   `json:"kind,omitempty"`
	Run       string   `json:"run,omitempty"`
	Label     string   `json:"label,omitempty"`
	Owner     string   `json:"owner,omitempty"`
	Name      string   `json:"name,omitempty"`
	Search    string   `json:"q,omitempty"`
	Error     string   `json:"error,omitempty"`
	ErrorKeys []string `json:"error_key,omitempty"`
	Since     string   `json:"since,omitempty"` // an instant of RFC 3339, or a duration before now
}

// What a bulk action does.
const (
	DoRetry  = "retry"
	DoCancel = "cancel"
	DoPurge  = "purge"
)

// ActionRequest is the body of POST /v1/jobs/actions. It has IDs or a filter.
type ActionRequest struct {
	Do     string     `json:"do" validate:"oneof=retry cancel purge"`
	IDs    []string   `json:"ids,omitempty" validate:"max=10000"`
	Filter *JobFilter `json:"filter,omitempty"`
	Expect *int64     `json:"expect,omitempty"`  // it is refused if there are more jobs
	DryRun bool       `json:"dry_run,omitempty"` // only count them
}

// Action is how far a bulk action is.
type Action struct {
	ID      string `json:"id,omitempty"`
	Do      string `json:"do"`
	Jobs    int64  `json:"jobs"`
	Changed int64  `json:"changed"`
	Skipped int64  `json:"skipped"`
	Why     string `json:"why,omitempty"` // the first was skipped
	Ended   bool   `json:"ended"`
	Error   string `json:"error,omitempty"` // that has ended it early

	Runs        int   `json:"runs,omitempty"`        // active runs that it stops
	Unsubmitted int64 `json:"unsubmitted,omitempty"` // their inputs that have no job
}

// QueueOrder is the body of POST /v1/queue.
type QueueOrder struct {
	Pause  *bool  `json:"pause" validate:"required"`
	Kind   string `json:"kind,omitempty"`
	Reason string `json:"reason,omitempty"`
}

// Pause is an operator's order that no worker gets jobs.
type Pause struct {
	Kind   string    `json:"kind,omitempty"` // all if there is none
	By     string    `json:"by,omitempty"`
	Reason string    `json:"reason,omitempty"`
	At     time.Time `json:"at"`
}

// PauseList is the answer of POST /v1/queue: the pauses in force.
type PauseList struct {
	Pauses []Pause `json:"pauses"`
}
