package api

// SinceStart holds a node's counters since it started. The rates in Status cover only the last
// 10 s.
type SinceStart struct {
	Enqueued   int64   `json:"enqueued"`    // jobs submitted to this node
	Completed  int64   `json:"completed"`   // jobs that completed here
	Iterations float64 `json:"iterations"`  // computed by workers of this node
	LeasesLost int64   `json:"leases_lost"` // leases that expired because the worker stopped reporting
	// LeasesStalled counts leases that were revoked because the worker made no progress.
	LeasesStalled int64 `json:"leases_stalled"`
	// ProgramLeasesLost counts the expired leases of program jobs. LeasesLost covers only hash jobs.
	ProgramLeasesLost int64 `json:"program_leases_lost"`
	// Refused counts error responses by error code. Codes that never occurred are absent.
	Refused map[string]int64 `json:"refused"`
	Commits CommitStatus     `json:"commits"`
}

// CommitStatus holds the durations of the store's transactions, including the wait for the disk.
type CommitStatus struct {
	Count   int64   `json:"count"`
	Rows    int64   `json:"rows"`    // rows changed
	Seconds float64 `json:"seconds"` // total duration
	// Buckets is a cumulative histogram of the durations, shortest first.
	Buckets []CommitBucket `json:"buckets"`
}

// CommitBucket counts the commits that took at most Seconds.
type CommitBucket struct {
	Seconds float64 `json:"seconds"`
	Count   int64   `json:"count"`
}
