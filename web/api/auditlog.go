package api

import "time"

// AuditLog has the actions of operators, logins, enrolments and rejected requests of a
// node since its start, the newest first.
type AuditLog struct {
	Entries []AuditEntry `json:"entries"`
	LeftOut int64        `json:"left_out"` // rejected requests above the rate of the log
}

// AuditEntry is one line of it. It never has data of a job, nor a token.
type AuditEntry struct {
	At      time.Time `json:"at"`
	Who     string    `json:"who"`            // name of the token, the worker or the node; "" if not known
	Role    string    `json:"role"`           // "nobody" if not authenticated
	Address string    `json:"address"`        // of the caller; "" on loopback without authentication
	Action  string    `json:"action"`         // cancel, purge, retry, drain, terminate, pause, resume, quarantine, lift, register, unregister, login, enrol, call
	Target  string    `json:"target"`         // the job, instance, worker or route
	Kind    string    `json:"kind,omitempty"` // of the job, if it is no chain
	Outcome string    `json:"outcome"`        // done, or the code of the error
	Reason  string    `json:"reason,omitempty"`
}
