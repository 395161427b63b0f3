package api

import "time"

// AuditStatus describes a node's verification of worker reports since the node started.
type AuditStatus struct {
	Rate     float64 `json:"rate"`     // fraction of iterations that is recomputed
	Checked  int64   `json:"checked"`  // reports and jobs checked
	Wrong    int64   `json:"wrong"`    // checks that found a wrong value
	Settled  int64   `json:"settled"`  // jobs whose value was decided by recomputation
	Skipped  int64   `json:"skipped"`  // sampled or doubted results skipped because the verifier was at capacity
	Disputed int     `json:"disputed"` // jobs with conflicting values, waiting to be recomputed
	Doubted  int     `json:"doubted"`  // results from workers that got another job wrong, waiting to be recomputed
	Samples  int     `json:"samples"`  // sampled reports waiting to be checked
	Running  int64   `json:"running"`  // checks in progress

	Quarantined []Quarantine `json:"quarantined"` // newest first, at most 100
	Alarms      []Alarm      `json:"alarms"`      // newest first, at most 16
}

// The states of a quarantine, and the operator commands that change them.
const (
	StateQuarantined = "quarantined"
	StateLifted      = "lifted"
	QuarantineAdd    = "add"
	QuarantineLift   = "lift"
)

// Quarantine describes a current or lifted quarantine. A quarantined worker gets no leases from either node
// until an operator lifts the quarantine.
type Quarantine struct {
	Worker string    `json:"worker"`
	Inside bool      `json:"inside,omitempty"` // the built-in worker of the node with that name, not a remote worker
	State  string    `json:"state"`
	Reason string    `json:"reason"`
	At     time.Time `json:"at"`
	Node   string    `json:"node"`            // the node that detected the fault or received the command
	By     string    `json:"by,omitempty"`    // the operator; "" if a node detected the fault
	ID     string    `json:"id,omitempty"`    // ID of the job whose value was wrong
	Done   uint64    `json:"done,omitempty"`  // the iteration at which the value was wrong
	Said   string    `json:"said,omitempty"`  // fingerprint of the reported value: the first 8 bytes of its SHA-256
	Right  string    `json:"right,omitempty"` // fingerprint of the recomputed value
}

// QuarantineList lists current and lifted quarantines.
type QuarantineList struct {
	Quarantines []Quarantine `json:"quarantines"` // current before lifted, each newest first
	Replicated  bool         `json:"replicated"`  // the peer has the same list, or there is no peer
}

// Alarm describes an error that verification found.
type Alarm struct {
	ID   string    `json:"id"` // the job's ID
	What string    `json:"what"`
	At   time.Time `json:"at"`
}
