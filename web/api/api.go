package api

import (
	"encoding/json"
	"time"
)

// Header names.
const (
	HeaderDurability       = "Workmanager-Durability"        // both or local
	HeaderDurabilityReason = "Workmanager-Durability-Reason" // why the durability is local
	HeaderIdempotencyKey   = "Idempotency-Key"
	HeaderTopLimit         = "Workmanager-Top-Limit" // the limit, if a pull's top parameter was reduced to it
	HeaderWarning          = "Workmanager-Warning"   // the request succeeded, but probably not as intended
	HeaderBatch            = "Workmanager-Batch"     // "jobs" if the node supports POST /v1/jobs/batch?jobs=true
	HeaderRequestID        = "Workmanager-Request-Id"

	// HeaderHeaders has a job's headers in a request whose body is the job's input. It is form-encoded: a=b&c=d.
	HeaderHeaders = "Workmanager-Headers"

	// HeaderFollowUp is "true" in a submit or an upload by a running job, which may then pass the limits a little.
	HeaderFollowUp = "Workmanager-Follow-Up"
	// HeaderParent is the ID of the job whose handler submits. A batch with jobs=true may instead list one for each line.
	HeaderParent = "Workmanager-Parent"

	// HeaderStale is "true" in every response of a node that cannot store its peer's changes, so that its jobs may be out
	// of date. It is "catching-up", except in a 503, once a node has been catching up for a second beside a peer that serves.
	// With either value, a client should prefer the peer.
	HeaderStale = "Workmanager-Stale"
	// HeaderPeerInSync is "true" in a 507 or a stopping 503 of a node whose peer is in sync, and so may serve the request.
	// It is absent from the 507 for a new job if the peer refuses new jobs too.
	HeaderPeerInSync = "Workmanager-Peer-In-Sync"

	// HeaderLookup, in a request for a LeaseBatch, names a kind. See BatchJob.Found.
	HeaderLookup = "Workmanager-Lookup"

	// Headers of responses that lease or wait for a job.
	HeaderJob          = "Workmanager-Job"           // the job's ID
	HeaderLease        = "Workmanager-Lease"         // the ticket, which authorizes reports on the job
	HeaderLeaseSeconds = "Workmanager-Lease-Seconds" // lease duration
	HeaderName         = "Workmanager-Name"          // the job's name, percent-encoded
	HeaderAttempt      = "Workmanager-Attempt"       // number of the lease, starting at 1
	HeaderRunAttempt   = "Workmanager-Run-Attempt"   // HeaderAttempt minus leases released before the job started
	HeaderRetriesLeft  = "Workmanager-Retries-Left"  // retries after this attempt
	HeaderGroup        = "Workmanager-Group"         // the job's group, percent-encoded; see BatchJob
	HeaderLabel        = "Workmanager-Label"         // the job's label, percent-encoded; see BatchJob
	HeaderTimeout      = "Workmanager-Timeout"       // the seconds that the attempt may take; absent without a limit
	HeaderArgs         = "Workmanager-Args"          // the job's arguments as a query string: arg=a&arg=b
	HeaderArgsOmitted  = "Workmanager-Args-Omitted"  // replaces HeaderArgs if that would be too long

	// HeaderTiming, in a report, is when the program started and how long it ran.
	HeaderTiming = "Workmanager-Timing"
	// HeaderUsage, in a report, is the program's CPU time and peak memory, and where it ran.
	HeaderUsage = "Workmanager-Usage"
	// HeaderUnstarted, in a report that releases a job, is 1 if no handler or program has seen the job.
	HeaderUnstarted = "Workmanager-Unstarted"
	// HeaderStopped, in a report that releases a job with a delay, is 1 if the worker's stop has ended the attempt.
	HeaderStopped = "Workmanager-Stopped"
)

// Media types. MediaProblem is that of an error body, RFC 9457.
const (
	MediaProblem = "application/problem+json"
	MediaNDJSON  = "application/x-ndjson"
)

// Instant converts t for an optional field: the zero time becomes nil.
func Instant(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	t = t.UTC()
	return &t
}

// WorkID is the response of PUT /enqueue.
type WorkID struct {
	ID string `json:"Work ID"`
}

// PulledResult is one item of POST /pullCompleted; it has exactly these keys.
type PulledResult struct {
	ID    string `json:"Work ID"`
	Value string `json:"Value"`
}

// SubmitJob is the body of POST /v1/jobs and one line of a batch.
type SubmitJob struct {
	Data       *string `json:"data"` // padded standard base64
	Iterations uint64  `json:"iterations" validate:"min=1,max=9007199254740992"`
	Key        string  `json:"key,omitempty" validate:"max=255"`
	Priority   int     `json:"priority,omitempty" validate:"min=0,max=9"`
	// Checkpoints is the number of checkpoints to keep. They are at least 1,000 iterations apart, so a short
	// job keeps fewer.
	Checkpoints int `json:"checkpoints,omitempty" validate:"min=0,max=1000"`

	// Kind makes this a program job, with Data as its input and no Iterations or Checkpoints. The
	// fields below apply only to program jobs.
	Kind    string            `json:"kind,omitempty"`
	Name    string            `json:"name,omitempty"`
	Args    []any             `json:"args,omitempty"` // strings, or {"base64":"..."} for bytes that are not UTF-8
	Env     map[string]string `json:"env,omitempty"`
	Retries *int              `json:"retries,omitempty"` // the automatic retries allowed after failed attempts
	Program string            `json:"program,omitempty"` // a name, or a path in Files; defaults to Kind
	Files   []JobFile         `json:"files,omitempty"`
	Cores   *int              `json:"cores,omitempty"`   // defaults to 1
	Memory  *int64            `json:"memory,omitempty"`  // bytes
	Timeout *float64          `json:"timeout,omitempty"` // seconds per attempt
	Arch    string            `json:"arch,omitempty"`    // a GOARCH; "" for any

	// Delay, a duration such as "10m", or RunAt is the earliest start.
	Delay      string     `json:"delay,omitempty"`
	RunAt      *time.Time `json:"run_at,omitempty"`
	MaxBackoff string     `json:"max_backoff,omitempty"` // the longest delay before a retry, such as "1h"

	Group    string `json:"group,omitempty"`    // the jobs of a group run one at a time, in order
	Unique   bool   `json:"unique,omitempty"`   // if still waiting, the job is replaced by a later unique job of its group and kind
	Parallel bool   `json:"parallel,omitempty"` // the job does not wait for its group, but the group's other jobs wait for it

	// Run, Label and OutputName are used in lists and downloads; see jobs.Tags.
	Run        string `json:"run,omitempty"`
	Label      string `json:"label,omitempty"`
	OutputName string `json:"output_name,omitempty"`

	// Headers carry context to the job's handler, such as a trace. Only a lease shows them. See jobs.CheckHeaders.
	Headers map[string]string `json:"headers,omitempty"`

	// Parent is the ID of the job whose child this is. A child needs a Key.
	Parent string `json:"parent,omitempty"`
}

// JobFile attaches a previously uploaded file to a job.
type JobFile struct {
	Path       string `json:"path"`   // relative to the program's working directory
	SHA512     string `json:"sha512"` // 128 hexadecimal digits
	Executable bool   `json:"executable,omitempty"`
}

// Needs holds a job's resource requirements.
type Needs struct {
	Cores   int     `json:"cores"`
	Memory  int64   `json:"memory,omitempty"`  // bytes; 0 if unknown
	Timeout float64 `json:"timeout,omitempty"` // seconds per attempt; 0 for no limit
	Arch    string  `json:"arch,omitempty"`    // a GOARCH; "" for any
}

// Job is a job as its owner sees it.
type Job struct {
	ID               string     `json:"id"`
	State            string     `json:"state"` // queued, leased, completed, failed, cancelled
	Iterations       uint64     `json:"iterations"`
	Done             uint64     `json:"done"`            // iterations done; equals iterations when completed
	Owner            string     `json:"owner,omitempty"` // name of the token of the submitting client
	Priority         int        `json:"priority"`
	Rate             float64    `json:"rate,omitempty"`  // iterations a second, while leased
	ETASeconds       float64    `json:"eta,omitempty"`   // estimated seconds left, while leased
	Value            string     `json:"value,omitempty"` // 128 hexadecimal digits, when completed
	Error            string     `json:"error,omitempty"` // why the job failed
	Durability       string     `json:"durability"`      // both or local
	DurabilityReason string     `json:"durability_reason,omitempty"`
	Replicated       bool       `json:"replicated"` // this state is on both disks; same as Durability == "both"
	Attempts         uint32     `json:"attempts"`
	Worker           string     `json:"worker,omitempty"`
	Checkpoints      int        `json:"checkpoints,omitempty"`  // number of checkpoints that the job keeps
	ResumedFrom      uint64     `json:"resumed_from,omitempty"` // iterations skipped by reusing another job's result
	Node             string     `json:"node"`                   // the job's home node, which leases it
	Pulled           bool       `json:"pulled,omitempty"`       // a consuming pull has returned the result
	Purged           bool       `json:"purged,omitempty"`
	CreatedAt        time.Time  `json:"created_at"`
	FinishedAt       *time.Time `json:"finished_at,omitempty"`

	// The fields below apply only to program jobs, whose Iterations is 1 and whose Value is the
	// output's SHA-512.
	Kind            string   `json:"kind,omitempty"`
	Name            string   `json:"name,omitempty"`
	Preview         string   `json:"preview,omitempty"`  // in lists, the start of an unnamed job's small text input
	Progress        float64  `json:"progress,omitempty"` // 0 to 1, as reported by the worker
	InputBytes      *int64   `json:"input_bytes,omitempty"`
	OutputBytes     *int64   `json:"output_bytes,omitempty"`     // when completed
	OutputType      string   `json:"output_type,omitempty"`      // media type, as reported by the worker
	OutputExpired   bool     `json:"output_expired,omitempty"`   // the output has been deleted
	OutputDelivered bool     `json:"output_delivered,omitempty"` // written to the --out file; the node has no copy
	LocalOnly       bool     `json:"local_only,omitempty"`       // only the submitting "workmanager run" can execute the job
	Run             string   `json:"run,omitempty"`
	Labels          []string `json:"labels,omitempty"`
	Retries         int      `json:"retries,omitempty"`     // retries allowed after a failure
	MaxBackoff      string   `json:"max_backoff,omitempty"` // the longest delay before a retry, such as "1h"; "" means 1m
	RunSeconds      float64  `json:"run_seconds,omitempty"` // duration of the current or last attempt
	ExitCode        *int     `json:"exit_code,omitempty"`   // exit code of the last attempt
	Signal          string   `json:"signal,omitempty"`      // the signal that ended the last attempt
	JobDetails
	Arriving     bool   `json:"arriving,omitempty"`      // the input or output is still being replicated to this node
	ArrivingFrom string `json:"arriving_from,omitempty"` // the node that has the blob
	Lost         bool   `json:"lost,omitempty"`          // failed because no copy of the input or output is left
	Tries        []Try  `json:"tries,omitempty"`         // the latest finished attempts, oldest first
	Stopped      []Try  `json:"stopped,omitempty"`       // the latest attempts that a worker's stop has ended, oldest first

	// RunAt is when a delayed job becomes due: its scheduled start, its retry or the end of its snooze.
	// Once the job is due, it is the start time requested at submission, if any.
	RunAt   *time.Time `json:"run_at,omitempty"`
	Delayed string     `json:"delayed,omitempty"` // why a queued job is not due: scheduled, retry, snoozed or held

	Parent   string    `json:"parent,omitempty"`    // the ID of the job whose child this is
	WaitsFor *WaitsFor `json:"waits_for,omitempty"` // what can end the job's snooze before RunAt

	// Group, Unique and Parallel are as in SubmitJob.
	Group    string `json:"group,omitempty"`
	Unique   bool   `json:"unique,omitempty"`
	Parallel bool   `json:"parallel,omitempty"`

	// The remaining fields repeat the last element of Tries.
	Seconds     float64 `json:"seconds,omitempty"`
	CPUSeconds  float64 `json:"cpu_seconds,omitempty"`
	MaxRSSBytes int64   `json:"max_rss_bytes,omitempty"`
	Host        string  `json:"host,omitempty"`
}

// Try is an attempt to execute a program job.
type Try struct {
	Attempt  int       `json:"attempt,omitempty"` // the number that the handler saw; 0 if unknown
	ExitCode *int      `json:"exit_code,omitempty"`
	At       time.Time `json:"at"`
	Seconds  float64   `json:"seconds"`
	Worker   string    `json:"worker,omitempty"`
	Error    string    `json:"error,omitempty"` // why the attempt failed

	// The worker reports the remaining fields; see jobs.Usage. A zero field is unknown.
	CPUSeconds  float64 `json:"cpu_seconds,omitempty"`
	MaxRSSBytes int64   `json:"max_rss_bytes,omitempty"`
	Host        string  `json:"host,omitempty"`
	Slot        int     `json:"slot,omitempty"`
}

// Renewal is the optional body of POST /v1/leases/{ticket}.
type Renewal struct {
	Done *float64 `json:"done,omitempty" validate:"omitempty,min=0,max=1"` // the fraction of the job that is done
}

// WorkReport is a line of POST /v1/leases: the start or the result of an attempt. Exactly one of Output,
// File, Delivered, Error, Back and Start is set, except that Back may have an Error that the worker's stop may have caused.
type WorkReport struct {
	Lease  string  `json:"lease"`
	Output *[]byte `json:"output,omitempty"` // base64; "" is an empty output
	Type   string  `json:"type,omitempty"`   // media type of the output
	Error  string  `json:"error,omitempty"`
	Final  bool    `json:"final,omitempty"`  // fail without retrying
	Back   bool    `json:"back,omitempty"`   // release the lease without counting a failure
	Stderr []byte  `json:"stderr,omitempty"` // the end of stderr, in base64

	// Start reports that the work begins. It fails with jobs.CodeAlreadyStarted if an earlier attempt has reported that.
	Start bool `json:"start,omitempty"`

	// RetryAfter is the delay before the next attempt, such as "60s". With Back it snoozes the job.
	RetryAfter string `json:"retry_after,omitempty"`

	// Delivered describes an output that the worker has already written to its destination.
	Delivered *DeliveredOutput `json:"delivered,omitempty"`
}

// DeliveredOutput identifies an output that the node does not store.
type DeliveredOutput struct {
	SHA512 string `json:"sha512"`
	Bytes  int64  `json:"bytes"`
}

// Drop lists completed jobs whose outputs should be deleted.
type Drop struct {
	IDs []string `json:"ids"`
}

// Dropped is the number of outputs deleted.
type Dropped struct {
	Dropped int `json:"dropped"`
}

// LeasedJob is a leased job and its action.
type LeasedJob struct {
	Job          Job             `json:"job"`
	Action       json.RawMessage `json:"action"` // kind, program, args, env, and the SHA-512 of the input and of each file
	Needs        Needs           `json:"needs"`
	LeaseSeconds float64         `json:"lease_seconds"` // time until the lease expires

	Headers map[string]string `json:"headers,omitempty"` // see SubmitJob; absent once the job has ended
}

// Checkpoint is the value of a job's chain after Done iterations.
type Checkpoint struct {
	Done  uint64 `json:"done"`
	Value string `json:"value"` // 128 hexadecimal digits
}

// Checkpoints has the kept values of a job's chain, in order. The first is v1, the hash of the job's data, with
// Done 1. The checkpoints kept so far follow, and then the final value if the job has completed. A purged job has none.
type Checkpoints struct {
	Checkpoints []Checkpoint `json:"checkpoints"`
}

// BatchLine is the response to one line of a batch. Responses are in the order of the lines.
type BatchLine struct {
	Line       int64    `json:"line"` // line number, starting at 1
	ID         string   `json:"id,omitempty"`
	State      string   `json:"state,omitempty"`
	Durability string   `json:"durability,omitempty"`
	Existed    bool     `json:"existed,omitempty"` // a job with this key already existed
	Lease      string   `json:"lease,omitempty"`   // the ticket, if the submitter requested a lease
	Error      *Problem `json:"error,omitempty"`
	Job        *Job     `json:"job,omitempty"`     // set for an accepted line if the request has jobs=true
	Partial    bool     `json:"partial,omitempty"` // Job lacks the fields that the client already has; only with "Prefer: return=minimal"
}

// JobList is a page of jobs.
type JobList struct {
	Jobs   []Job   `json:"jobs"`
	Cursor string  `json:"cursor"`
	More   bool    `json:"more"`
	Apart  string  `json:"apart,omitempty"`  // why the list may lack the peer's jobs
	Totals *Totals `json:"totals,omitempty"` // counts for the filter, ignoring its state; only on the first page of a filtered or sorted list
	Sort   string  `json:"sort,omitempty"`   // echoes the sort parameter

	Matched *Matched `json:"matched,omitempty"` // only on the first page
}

// Result is a completed job's value.
type Result struct {
	ID          string    `json:"id"`
	Value       string    `json:"value"`
	Iterations  uint64    `json:"iterations"`
	CompletedAt time.Time `json:"completed_at"`
}

// ResultList is a page of results. Restarted is set if the cursor was not recognized, or if retention has
// deleted results that followed it.
type ResultList struct {
	Results   []Result `json:"results"`
	Cursor    string   `json:"cursor"`
	More      bool     `json:"more"`
	Restarted bool     `json:"restarted,omitempty"`
}

// ProblemType is the prefix of a problem's type, before the code. Without a type the title would have
// to be the HTTP status text (RFC 9457, 4.2.1).
const ProblemType = "tag:workmanager,2026:"

// Problem is an RFC 9457 error body. Code is machine-readable, and Errors lists every invalid value.
type Problem struct {
	Type   string       `json:"type,omitempty"`
	Title  string       `json:"title"`
	Status int          `json:"status"`
	Detail string       `json:"detail"`
	Code   string       `json:"code"`
	Errors []FieldError `json:"errors,omitempty"`
}

// FieldError describes one invalid value: its location, a message, and a stable machine-readable type.
type FieldError struct {
	Loc  []string `json:"loc"`
	Msg  string   `json:"msg"`
	Type string   `json:"type"`
}

// Status is a snapshot of a node, as shown by GET /status, GET /v1/status, the event stream, the dashboard,
// the CLI and the metrics. Both routes return the same body; Jobs and Workers are the keys that GET
// /status had in the original API.
type Status struct {
	Jobs    int64 `json:"Jobs"`    // waiting jobs at both nodes
	Workers int   `json:"Workers"` // live workers at both nodes

	Node    string `json:"node"`
	Version string `json:"version"`
	Release string `json:"release,omitempty"` // release number of the source
	Boot    string `json:"boot"`
	// State is NodeCurrent, NodeBehind or NodeAlone.
	State string `json:"state,omitempty"`
	// Private marks the private node of "workmanager run", which has no peer, fleet or workers.
	Private bool `json:"private,omitempty"`
	// ReceiptKey is the public key of this node's receipts, 64 hexadecimal digits.
	ReceiptKey string    `json:"receipt_key,omitempty"`
	StartedAt  time.Time `json:"started_at"`
	Now        time.Time `json:"now"`
	KeyScope   KeyScope  `json:"key_scope"`

	Queued              int64      `json:"queued"`
	Leased              int64      `json:"leased"`
	Completed           int64      `json:"completed"`
	Failed              int64      `json:"failed"`
	Cancelled           int64      `json:"cancelled"`
	Pulled              int64      `json:"pulled"`               // completed jobs that a consuming pull has returned
	RemainingIterations float64    `json:"remaining_iterations"` // iterations left in open jobs, counted from their checkpoints
	OldestQueuedAt      *time.Time `json:"oldest_queued_at,omitempty"`

	RateIterations float64 `json:"rate_iterations"` // iterations a second, last 10 s
	RateCompleted  float64 `json:"rate_completed"`  // jobs a second, last 10 s
	RateEnqueued   float64 `json:"rate_enqueued"`   // jobs a second, last 10 s
	LaneRate       float64 `json:"lane_rate"`       // iterations per second of one job, as measured by the workers; 0 if unknown

	Retention     string      `json:"retention"` // Go duration; results are kept this long after a job's end
	RetentionSecs float64     `json:"retention_seconds"`
	StoreBytes    int64       `json:"store_bytes"`
	WALBytes      int64       `json:"wal_bytes"`
	DiskFreeBytes int64       `json:"disk_free_bytes"`
	LastBackupAt  *time.Time  `json:"last_backup_at,omitempty"`  // time of this node's last complete backup
	MaxInputBytes int64       `json:"max_input_bytes,omitempty"` // size limit for one input, file or output of a program job
	Writable      bool        `json:"writable"`                  // false if the disk is full or nearly full, or the node cannot commit
	WriteProblem  string      `json:"write_problem,omitempty"`
	Alarms        int64       `json:"alarms"` // number of conflicting values for a job, plus the number of ProgramConflicts
	Cache         CacheStatus `json:"cache"`

	// WriteProblemCode classifies WriteProblem: disk_full, database_full, duplicate_name, peer_too_old or storage_fails.
	// Later releases may add codes.
	WriteProblemCode string `json:"write_problem_code,omitempty"`

	// OpenJobs counts the open jobs of all kinds, with schedules and other stored settings. New jobs are refused
	// while it is at least MaxOpenJobs, the value of --max-open-jobs.
	OpenJobs    int64 `json:"open_jobs,omitempty"`
	MaxOpenJobs int64 `json:"max_open_jobs,omitempty"`

	// HistorySince is how far back the ended jobs reach. It is nil if there are none.
	HistorySince *time.Time `json:"history_since,omitempty"`
	// MinRetentionSecs is how long ended jobs are kept when space is short. It is 0 without --min-retention.
	MinRetentionSecs float64 `json:"min_retention_seconds,omitempty"`
	// ReusableBytes is the part of StoreBytes that is free for new jobs, but not for blobs or backups.
	ReusableBytes int64 `json:"reusable_bytes,omitempty"`
	// SpaceWarning is nil while the node has enough room.
	SpaceWarning *SpaceWarning `json:"space_warning,omitempty"`
	// SlowDisk reports that most of this node's commits in the last minute, and at least five, took over 250 ms.
	// A large commit may take longer.
	SlowDisk bool `json:"slow_disk,omitempty"`

	WorkerList []WorkerStatus `json:"workers_list"` // the hash workers of both nodes
	Audit      AuditStatus    `json:"audit"`        // this node's verification of worker reports
	Fleet      FleetStatus    `json:"fleet"`
	Clients    ClientsStatus  `json:"clients"`

	Forecast Forecast `json:"forecast"`
	// Plain is the forecast as shown to clients: it omits the scheduler's decisions.
	Plain    Forecast `json:"-"`
	Failures Failures `json:"failures"`

	// Kinds counts program jobs, which the counts above exclude. Clients do not get Kinds. Content
	// is set once a blob has been stored.
	Kinds   []KindStatus   `json:"kinds,omitempty"`
	Pauses  []Pause        `json:"pauses,omitempty"`
	Content *ContentStatus `json:"content,omitempty"`
	// AllKinds is the sum of Kinds, without names, and so is also shown to clients.
	AllKinds KindTotals `json:"all_kinds,omitzero"`
	// Unconfined is set if this node's process fleet has no sandbox, and so fails the jobs of registered programs.
	Unconfined []Unconfined `json:"unconfined,omitempty"`
	// Stranded lists the due jobs that have no worker and for which the fleet will launch none, by cause.
	Stranded []Stranded `json:"stranded,omitempty"`
	// ProgramConflicts lists each NAME@VERSION that the two nodes registered as different programs.
	ProgramConflicts []string `json:"program_conflicts,omitempty"`
	// FailingSchedules lists the schedules that are failing. The list may be up to 10 s out of date.
	FailingSchedules []FailingSchedule `json:"failing_schedules,omitempty"`
	// FailingKinds lists up to five kinds whose latest jobs have all failed.
	FailingKinds []FailingKind `json:"failing_kinds,omitempty"`
	// HungJobs counts the running program jobs that have no timeout, and have been overdue for an hour. HungKinds has up to
	// five of their kinds, if the caller sees Kinds.
	HungJobs  int64    `json:"hung_jobs,omitempty"`
	HungKinds []string `json:"hung_kinds,omitempty"`
	// NoHashWorkerSince is when this node first saw open hash jobs without a worker. It is nil if there is a worker
	// or no such job.
	NoHashWorkerSince *time.Time `json:"no_hash_worker_since,omitempty"`
	// Problems lists what the dashboard shows below the forecast. It omits what Forecast, Fleet and Peer describe,
	// such as a missing worker or a peer that is down.
	Problems []StatusProblem `json:"problems,omitempty"`

	Peer PeerStatus `json:"peer"`

	Certificate *CertificateStatus `json:"certificate,omitempty"` // nil without TLS

	SinceStart SinceStart `json:"since_start"`
}

// StatusProblem is a condition that needs an operator's attention.
type StatusProblem struct {
	Code     string `json:"code"`
	Severity string `json:"severity"` // notice, warning or critical
	Text     string `json:"text"`
	Advice   string `json:"advice,omitempty"`
}

// SpaceWarning reports that a limit on a node's storage refuses jobs, or soon will: the room for the database or
// for files, a client's share, or the inodes.
type SpaceWarning struct {
	Problem string `json:"problem"`
	Advice  string `json:"advice"` // how to make room
	// Code names what lacks room: disk, database, blobs, waiting (blobs that waiting jobs keep), replicas (at one node) or
	// replicas_both. Later releases may add codes.
	Code string `json:"code,omitempty"`
}

// KeyScope has the values from which, with an idempotency key, a node derives the ID of the caller's job. See jobs.KeyID.
type KeyScope struct {
	Cluster string `json:"cluster"`
	Owner   string `json:"owner"` // "" if the caller's jobs have no owner
}

// ClientsStatus summarizes the clients' open jobs at both nodes, and the per-client limit. It names no
// clients.
type ClientsStatus struct {
	MaxOpenJobs  int64  `json:"max_open_jobs"`           // limit per client; 0 means no limit
	OwnOpenJobs  *int64 `json:"own_open_jobs,omitempty"` // open jobs of the calling client
	MostOpenJobs int64  `json:"most_open_jobs"`          // highest count of any client
	WithOpenJobs int    `json:"with_open_jobs"`          // number of clients with open jobs
	RefusedJobs  int64  `json:"refused_jobs"`            // jobs rejected by the limit since this node started
}

// The values of Status.State.
const (
	NodeCurrent = "current" // the node has caught up with its peer, or has no peer
	NodeBehind  = "behind"  // the node's copy is stale, so it defers to its peer; PeerStatus.Stale has the reason
	NodeAlone   = "alone"   // the node acts without its peer
)

// SessionNone is the replication state (session) of a node that has no peer and is not looking for one. The
// other states are down, connected, catchup and sync.
const SessionNone = "none"

// Sessions lists all replication states, worst first.
var Sessions = []string{SessionNone, "down", "connected", "catchup", "sync"}

// PeerStatus is this node's view of the other node. It is always present: without a peer, Session is "none"
// and the other fields are meaningless. The job and worker counts come from the peer's latest report. Without
// a recent report, none of the peer's jobs counts as leased, and its waiting jobs are counted in this node's
// replica. The totals in Status include these counts.
type PeerStatus struct {
	Node    string     `json:"node,omitempty"` // the peer's name, if known
	Session string     `json:"session"`        // none, down, connected, catchup, sync
	Since   *time.Time `json:"since,omitempty"`
	Reason  string     `json:"reason,omitempty"`  // why writes are durable on this node only
	Refused string     `json:"refused,omitempty"` // why one node rejects the other
	Stale   string     `json:"stale,omitempty"`   // why this node is behind
	API     string     `json:"api,omitempty"`
	Gossip  string     `json:"gossip,omitempty"`
	Alive   bool       `json:"alive"` // gossip reports the peer as alive
	Gone    bool       `json:"gone"`  // the peer counts as dead, so this node may take over its jobs
	HeardAt *time.Time `json:"heard_at,omitempty"`

	Heard   bool  `json:"heard"` // Waiting, Leased and Workers come from a recent report by the peer
	Waiting int64 `json:"waiting"`
	Leased  int64 `json:"leased"`
	Workers int   `json:"workers"`

	SlowDisk bool `json:"slow_disk,omitempty"` // Status.SlowDisk in a recent report by the peer

	// Awaited reports that this node has left its jobs to the peer, and has waited for it since its start. It does not
	// know what the peer has read, so UnderReplicated counts every row.
	Awaited bool `json:"awaited,omitempty"`

	UnderReplicated int64   `json:"under_replicated"`   // upper bound on the rows that the peer lacks
	LagSeconds      float64 `json:"lag_seconds"`        // age of the oldest row that the peer lacks, capped at 20 s
	Behind          int64   `json:"behind"`             // upper bound on the rows that this node lacks
	BehindSeconds   float64 `json:"behind_seconds"`     // age of the oldest missing row, capped at 20 s
	Refilling       bool    `json:"refilling"`          // this node is rereading all of the peer's rows
	Complete        bool    `json:"complete"`           // this node has read the peer's feed to the end since starting
	PeerComplete    bool    `json:"peer_complete"`      // the peer has read this node's feed to the end since starting
	SkewSeconds     float64 `json:"clock_skew_seconds"` // the peer's clock minus this node's clock

	Arriving            int64   `json:"arriving,omitempty"`         // jobs whose input or output is not yet replicated from the peer
	ArrivingSeconds     float64 `json:"arriving_seconds,omitempty"` // how long the oldest such job has waited
	ArrivingError       string  `json:"arriving_error,omitempty"`   // why the last transfer failed
	PeerArriving        int64   `json:"peer_arriving,omitempty"`    // jobs whose input or output is not yet replicated to the peer
	PeerArrivingSeconds float64 `json:"peer_arriving_seconds,omitempty"`

	InStep    bool   `json:"in_step"`               // every row is on both disks, so either node may be stopped
	NotInStep string `json:"not_in_step,omitempty"` // why InStep is false

	Floor    *time.Time    `json:"floor,omitempty"` // jobs that ended before this time are deleted
	Compare  CompareStatus `json:"compare"`
	Counters PeerCounters  `json:"counters"`
}

// CompareStatus describes the search for rows that should be equal on both nodes but differ: the last round,
// and the totals since the node started.
type CompareStatus struct {
	At          *time.Time `json:"at,omitempty"` // when the last round ended
	TookSeconds float64    `json:"took_seconds"` // duration of the last round
	Rows        int64      `json:"rows"`         // rows compared in the last round
	Running     bool       `json:"running"`
	Error       string     `json:"error,omitempty"` // why the last round failed

	Ranges   int64 `json:"ranges"`   // ranges of rows compared
	Differed int64 `json:"differed"` // ranges that differed
	Repaired int64 `json:"repaired"` // rows repaired
	Alarms   int64 `json:"alarms"`   // rows that were damaged, or that differ again after a repair
}

// PeerCounters holds the replication counters since the node started.
type PeerCounters struct {
	RowsIn        int64 `json:"rows_in"` // rows received from the peer's feed
	RowsOut       int64 `json:"rows_out"`
	CopiesIn      int64 `json:"copies_in"` // rows received by gossip
	CopiesOut     int64 `json:"copies_out"`
	CopiesDropped int64 `json:"copies_dropped"`
	AckTimeouts   int64 `json:"ack_timeouts"`
	Refusals      int64 `json:"refusals"`
	BadFrames     int64 `json:"bad_frames"`
	Strangers     int64 `json:"strangers"`    // unknown nodes denied entry to the gossip
	Resets        int64 `json:"resets"`       // resets of the feed cursor
	FloorRounds   int64 `json:"floor_rounds"` // times that this node has raised the floor in agreement with its peer
	Stolen        int64 `json:"stolen"`       // jobs taken from the live peer by work stealing
	TakenOver     int64 `json:"taken_over"`   // jobs taken over from a dead peer
	Conflicts     int64 `json:"conflicts"`    // idempotency keys used for different jobs at the two nodes
}

// CacheStatus describes the result cache.
type CacheStatus struct {
	Enabled bool   `json:"enabled"`
	Entries int    `json:"entries"`
	Max     int    `json:"max"`
	Hits    uint64 `json:"hits"`
	Misses  uint64 `json:"misses"`
	Resumed uint64 `json:"resumed"` // longer jobs that resumed from a cached result
}

// WorkerStatus is one live worker.
type WorkerStatus struct {
	Name     string    `json:"name"`
	Instance string    `json:"instance,omitempty"` // distinguishes processes with the same name; "" for a node's built-in worker
	Node     string    `json:"node,omitempty"`     // the node that knows the worker; "" if both do
	Cores    int       `json:"cores"`              // number of cores in use
	Lanes    int       `json:"lanes,omitempty"`    // chains that each core advances together
	Leases   int       `json:"leases"`
	Rate     float64   `json:"rate"`              // measured iterations per second; 0 if unknown
	Kernel   string    `json:"kernel,omitempty"`  // the SHA-512 kernel used when all lanes are full
	Version  string    `json:"version,omitempty"` // version of the worker's binary
	SeenAt   time.Time `json:"seen_at"`
}

// FleetStatus has the scheduler's instances and decisions, and is the response of GET /v1/fleet. A
// Status includes fewer decisions.
type FleetStatus struct {
	Kind      string     `json:"kind"`      // none, process or ec2
	Instances []Instance `json:"instances"` // shown to operators only; clients get totals

	Leader         bool            `json:"leader"` // this node makes the scaling decisions
	Min            int             `json:"min"`    // minimum number of workers
	Max            int             `json:"max"`
	Want           int             `json:"want"`                          // instances needed for the current work
	Have           int             `json:"have"`                          // instances that are not draining, including booting ones
	Running        int             `json:"running"`                       // instances with a worker, including draining ones
	Booting        int             `json:"booting"`                       // instances whose worker has not yet contacted a node
	Held           string          `json:"held,omitempty"`                // the limit that prevents further launches, as text
	Paused         string          `json:"paused,omitempty"`              // why nothing is launched
	PauseAsked     bool            `json:"pause_asked,omitempty"`         // an operator has paused launches
	LaunchBlocked  bool            `json:"launch_blocked,omitempty"`      // paused because a node lacks what a launch needs
	Incomplete     string          `json:"incomplete,omitempty"`          // why Instances may lack some workers
	SpotRefusal    string          `json:"spot_refusal,omitempty"`        // EC2's error code, while workers run on demand because Spot is denied
	DrainSeconds   float64         `json:"drain_seconds"`                 // target time for finishing the backlog
	BootSeconds    float64         `json:"boot_seconds"`                  // measured time from launch to the first job
	PricePerHour   *float64        `json:"price_per_hour"`                // list price of all instances in dollars, without volumes; null if unknown
	IterationPrice float64         `json:"price_per_iteration,omitempty"` // dollars, based on the instances whose price and rate are known
	SpentToday     float64         `json:"spent_today"`                   // dollars spent this UTC day, counting known prices only
	SpentUnknown   bool            `json:"spent_unknown,omitempty"`       // a price was unknown, so SpentToday is too low
	Launched       int64           `json:"launched"`                      // instances launched by this node since it started
	Refused        int64           `json:"refused"`                       // launches that the cloud rejected, since the start
	SeenAt         *time.Time      `json:"seen_at,omitempty"`
	Decisions      []FleetDecision `json:"decisions,omitempty"` // shown to operators only; newest first
	Programs       *FleetPrograms  `json:"programs,omitempty"`  // shown to operators only, while program jobs are open
	Rollout        *Rollout        `json:"rollout,omitempty"`   // only in the response to FleetRollout

	// PausePublic is set if Paused quotes no message of the cloud provider, so Totals may show it to clients.
	PausePublic bool `json:"-"`
}

// FleetPrograms describes the open program jobs at the last decision, and the handler programs that do not start.
type FleetPrograms struct {
	Kinds          []FleetKind `json:"kinds"`
	MachineSeconds float64     `json:"machine_seconds"` // instance time still needed, including boot and idle time
	Dollars        *float64    `json:"dollars"`         // price of MachineSeconds; null if unknown

	Failures []VersionFailure `json:"failures,omitempty"`
}

// VersionFailure is the last failure of a version of a handler program that does not start.
type VersionFailure struct {
	Kind        string     `json:"kind"` // NAME@VERSION
	Instance    string     `json:"instance"`
	FailedAt    time.Time  `json:"failed_at"`
	Error       string     `json:"error"`
	Stderr      string     `json:"stderr,omitempty"`        // only in GET /v1/fleet
	Blocked     bool       `json:"blocked"`                 // instances are launched for it only to test whether it starts now
	NextTrialAt *time.Time `json:"next_trial_at,omitempty"` // when a blocked version is tried again; nil if no trial is left
}

// FleetKind describes the open jobs of one kind.
type FleetKind struct {
	Kind       string  `json:"kind"`
	Queued     int64   `json:"queued"`
	Running    int64   `json:"running"`
	RunSeconds float64 `json:"run_seconds"`     // expected duration of a queued job
	Measured   bool    `json:"measured"`        // RunSeconds is based on a finished attempt
	Unfit      int64   `json:"unfit,omitempty"` // queued jobs for which the fleet launches no instance
	Why        string  `json:"why,omitempty"`   // the reason for Unfit
}

// Instance is one machine of the fleet.
type Instance struct {
	ID           string     `json:"id"`
	State        string     `json:"state"` // pending, booting, working, idle, silent, draining, ending or stopped
	Type         string     `json:"type,omitempty"`
	Zone         string     `json:"zone,omitempty"`
	Spot         bool       `json:"spot,omitempty"`
	Slot         int        `json:"slot"`
	Generation   int        `json:"generation"` // number of earlier instances in this slot
	Address      string     `json:"address,omitempty"`
	LaunchedAt   *time.Time `json:"launched_at,omitempty"`
	SeenAt       *time.Time `json:"seen_at,omitempty"` // when its worker last contacted a node
	Lanes        int        `json:"lanes"`
	Leases       int        `json:"leases"`
	Rate         float64    `json:"rate"`           // iterations per second; 0 if unknown
	PricePerHour *float64   `json:"price_per_hour"` // dollars; null if unknown

	Handlers string `json:"handlers,omitempty"` // its handler programs: "app@1 ready, app@2 starting"

	// DrainOnly is set if FleetTerminate only drains the worker, which is a process of the node that does not lead.
	DrainOnly bool `json:"drain_only,omitempty"`

	// SetAside is set if a node avoids the worker, which keeps failing while others succeed. Error is its last error.
	SetAside bool   `json:"set_aside,omitempty"`
	Error    string `json:"error,omitempty"`
}

// FleetDecision is a decision of the scheduler, and its reason. Consecutive decisions
// to do nothing are merged.
type FleetDecision struct {
	At      time.Time     `json:"at"`
	LastAt  time.Time     `json:"last_at"`
	Times   int           `json:"times"`  // number of consecutive decisions merged into this one
	Leader  bool          `json:"leader"` // if false, this node did not carry out the decision
	Want    int           `json:"want"`
	Have    int           `json:"have"`
	Why     string        `json:"why"`
	Actions []FleetAction `json:"actions"`
	Outcome []string      `json:"outcome"` // results of the actions
	// Held is the limit that prevented launching as many instances as the work needs, or "".
	Held string `json:"held,omitempty"`
}

// FleetAction is one action of the scheduler, and its reason.
type FleetAction struct {
	Do       string `json:"do"` // launch, drain or terminate
	Instance string `json:"instance,omitempty"`
	Slot     int    `json:"slot"`
	Why      string `json:"why"`
}

// Operator commands: the values of the parameter "do" of POST /v1/fleet.
const (
	FleetDrain     = "drain"
	FleetTerminate = "terminate"
	FleetPause     = "pause"
	FleetResume    = "resume"
	// FleetRollout requests FleetStatus.Rollout. While the request is repeated, the fleet keeps a worker for
	// the version.
	FleetRollout = "rollout"
)

// CertificateStatus holds the expiry of the node's certificate and of the pair's CA certificate.
type CertificateStatus struct {
	ExpiresAt   time.Time `json:"expires_at"`
	DaysLeft    int       `json:"days_left"` // whole days until expiry; negative once expired
	CAExpiresAt time.Time `json:"ca_expires_at"`
	CADaysLeft  int       `json:"ca_days_left"`
	// APIExpiresAt is the expiry of the node's --api-cert, or zero without one.
	APIExpiresAt time.Time `json:"api_expires_at,omitzero"`
}

// EnrolRequest is the body of POST /worker/enrol, whose token is in the header.
type EnrolRequest struct {
	Name string `json:"name"`
}

// EnrolInstanceRequest is the body of POST /worker/enrol/instance. It identifies the worker's instance, as
// read from the instance metadata.
type EnrolInstanceRequest struct {
	Instance string `json:"instance" validate:"min=1,max=63"`
	Slot     *int   `json:"slot,omitempty" validate:"omitempty,min=0,max=100000"`
}

// EnrolResponse is a worker's credential, which it sends as a Bearer token.
type EnrolResponse struct {
	Name       string    `json:"name"`
	Credential string    `json:"credential"`
	ExpiresAt  time.Time `json:"expires_at"`
	TTLSeconds float64   `json:"ttl_seconds"`
}

// Health is the response of /healthz and /readyz.
type Health struct {
	Status  string   `json:"status"`            // always "ok"
	Reasons []string `json:"reasons,omitempty"` // problems that do not stop the node from serving
}

// Reasons of GET /readyz.
const (
	ReasonReadOnly = "read_only"   // new jobs are rejected for lack of disk space
	ReasonPeerDown = "peer_down"   // new jobs are on this node's disk only
	ReasonCatchUp  = "catching_up" // one of the nodes lacks rows that the other has
	ReasonRefused  = "refused"     // the peer rejects this node
)

// Event names of GET /v1/events. The payloads are You (sent first), Status, Progress, FleetDecision, Job and
// Gone, respectively.
const (
	EventYou      = "you"
	EventStatus   = "status"
	EventProgress = "progress"
	EventDecision = "decision"
	EventJob      = "job"
	EventGone     = "gone"
)

// Progress is the progress of a node's leased jobs. More is set if the list is truncated.
type Progress struct {
	Jobs []JobProgress `json:"jobs"`
	More bool          `json:"more"`
}

// JobProgress is the progress of one leased job.
type JobProgress struct {
	ID         string  `json:"id"`
	Iterations uint64  `json:"iterations"`
	Done       uint64  `json:"done"`
	Rate       float64 `json:"rate,omitempty"` // iterations a second, once known
	ETASeconds float64 `json:"eta,omitempty"`  // estimated seconds left
	Worker     string  `json:"worker"`
}

// Gone is the event for a watched job that this node does not have.
type Gone struct {
	ID string `json:"id"`
}
