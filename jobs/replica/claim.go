package replica

import "workmanager/jobs"

// Claim requests the right to grant a lease of a job, so that only one of the two nodes grants it.
type Claim struct {
	ID      jobs.ID `json:"id"`
	Attempt int     `json:"attempt"`
	Holder  string  `json:"holder,omitempty"` // identifies the claimant, so that it can repeat the claim; "" allows no repeat
}
