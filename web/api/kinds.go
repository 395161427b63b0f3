package api

import "time"

// KindStatus is how many jobs of one kind there are, and who works on them.
type KindStatus struct {
	Kind       string  `json:"kind"`
	Program    string  `json:"program,omitempty"` // NAME@VERSION that is registered for it
	Queued     int64   `json:"queued"`            // those that wait for their next try among them
	Leased     int64   `json:"leased"`
	Completed  int64   `json:"completed"`
	Failed     int64   `json:"failed"`
	Cancelled  int64   `json:"cancelled"`
	Workers    int     `json:"workers"`                // that have asked for the kind within the last minute
	RunSeconds float64 `json:"run_seconds,omitempty"`  // of a run, on average of the latest; 0 unknown
	LeftSecs   float64 `json:"left_seconds,omitempty"` // until all are done, where that is known
	Growing    bool    `json:"growing,omitempty"`      // an active run is still reading its inputs
}

// KindTotals counts the jobs of all kinds but hash chains.
type KindTotals struct {
	Jobs Totals `json:"jobs"`
	// Workers counts the workers of programs that Status.Workers does not include.
	Workers int `json:"workers,omitempty"`
	// RateCompleted is in jobs per second, between the last two points of the history.
	RateCompleted float64 `json:"rate_completed,omitempty"`
	// Unserved counts the queued jobs of kinds that have no worker and are not paused.
	// UnservedSince is since when this node has seen any, without a break.
	Unserved      int64      `json:"unserved"`
	UnservedSince *time.Time `json:"unserved_since,omitempty"`
	// RefusedOutputs counts the open jobs whose output this node has refused for lack of room.
	RefusedOutputs int `json:"refused_outputs,omitempty"`
	// SetAside counts the workers that this node avoids because their failed jobs pass elsewhere.
	SetAside int `json:"set_aside,omitempty"`
}

// ExplainNoRoom begins the Explanation of a job whose output was refused for lack of room.
const ExplainNoRoom = "The node has no room for the job's output"

// Unconfined describes the workers that run registered programs without a sandbox for one cause.
type Unconfined struct {
	Cause   string `json:"cause"`           // the sysctl that forbids user namespaces, or CauseOther
	Workers int    `json:"workers"`         // currently connected to either node
	Fleet   bool   `json:"fleet,omitempty"` // applies to this node's --fleet process, even while it has no workers
}

// CauseOther is the cause of an Unconfined that no sysctl explains.
const CauseOther = "other"

// ContentStatus is the room that inputs and outputs take.
type ContentStatus struct {
	Bytes    int64 `json:"bytes"` // of those that are files
	MaxBytes int64 `json:"max_bytes"`

	// Since the node started:
	Damaged  int64  `json:"damaged,omitempty"`   // blobs found damaged or missing on its disk
	LostJobs int64  `json:"lost_jobs,omitempty"` // jobs whose blob the peer could not replace
	LastLoss string `json:"last_loss,omitempty"` // the latest of these jobs, and the reason
}
