package replica

import "workmanager/jobs"

// OrderQuestion is a request for the peer's approval to start an attempt of an ordered job (see jobs.Group).
type OrderQuestion struct {
	ID      jobs.ID    `json:"id"`
	Attempt int        `json:"attempt"`
	Owner   string     `json:"owner,omitempty"`
	Group   jobs.Group `json:"group"`
}

// OrderAnswer is the response to an OrderQuestion. The zero value approves the start.
type OrderAnswer struct {
	Admission Admission `json:"admission,omitempty"`
	// Earlier names, for OutOfOrder, some open jobs of the group that the job must wait for.
	Earlier []EarlierJob `json:"earlier,omitempty"`
}

// EarlierJob is an open job of a group that keeps another from starting.
type EarlierJob struct {
	ID       jobs.ID `json:"id"`
	IsLeased bool    `json:"leased,omitempty"`
}
