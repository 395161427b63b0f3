package api

import "time"

// HandlerReport is the body of POST /worker/handlers, which a worker of the fleet sends to each node.
type HandlerReport struct {
	Versions []HandlerVersion `json:"versions" validate:"max=64,dive"`
	// NeedsCredentials requests a credential for each program.
	NeedsCredentials bool `json:"needs_credentials,omitempty"`
}

// HandlerVersion is the state of a version of a handler program on one worker.
type HandlerVersion struct {
	Kind   string `json:"kind" validate:"required,max=63"` // NAME@VERSION
	State  string `json:"state" validate:"oneof=starting ready failed draining"`
	Error  string `json:"error,omitempty" validate:"max=1024"`  // why the last start has failed
	Stderr string `json:"stderr,omitempty" validate:"max=2048"` // the end of that start's output

	ID string `json:"id,omitempty" validate:"max=36"` // Program.ID
	// Settling means that the version is ready, but none of its processes has yet run long enough to count as stable.
	Settling bool `json:"settling,omitempty"`
}

// The states of a HandlerVersion.
const (
	HandlerStarting = "starting"
	HandlerReady    = "ready"
	HandlerFailed   = "failed"
	HandlerDraining = "draining" // it takes no jobs, and finishes those that it has
)

// HandlerOrders is the response to a HandlerReport: the programs that the worker must run.
type HandlerOrders struct {
	// Programs has the newest version of each handler program.
	Programs []HandlerProgram `json:"programs"`
	// Removed has the IDs of the reported versions that an operator has removed.
	Removed []string `json:"removed,omitempty"`
	// Nodes lists the known URLs of both nodes.
	Nodes []string `json:"nodes,omitempty"`
}

// HandlerProgram is a version that a worker must run. Its files are at GET /worker/handlers/{kind}/files/{sha512}.
type HandlerProgram struct {
	Program
	// TokenID identifies the current token of the client named by Handlers.As. A credential is valid only as long as
	// the token for which it was issued, so when TokenID changes, the handlers need a new credential.
	TokenID string `json:"token_id"`
	// Credential lets the handlers act as the client Handlers.As until CredentialEnds.
	Credential     string    `json:"credential,omitempty"`
	CredentialEnds time.Time `json:"credential_ends,omitzero"`
}

// Rollout is the progress of a version of a handler program: see FleetRollout.
type Rollout struct {
	State  string `json:"state"`
	Why    string `json:"why,omitempty"`    // what the rollout is waiting for, or the reason for a final state
	Stderr string `json:"stderr,omitempty"` // the end of a failed start's output
	Hint   string `json:"hint,omitempty"`   // how to lift the limit that caused RolloutHeld
}

// The states of a Rollout. All but RolloutWaiting are final.
const (
	RolloutWaiting = "waiting"
	RolloutDone    = "done"   // the version is ready, and no worker takes jobs with an older one
	RolloutFailed  = "failed" // the version has failed, and is not ready on any worker
	RolloutHeld    = "held"   // the fleet is empty, and a limit prevents a launch
)
