package api

// RunHeartbeat is the progress of one invocation of "workmanager run". Nodes keep the latest
// heartbeat in memory.
type RunHeartbeat struct {
	Run string `json:"run"` // as in Run.Run
	// Invocation identifies the process. Several may work on one run at the same time.
	Invocation string `json:"invocation"`
	Kind       string `json:"kind"`
	Worker     string `json:"worker"` // the name in the invocation's leases
	Slots      int    `json:"slots"`  // 0 if the invocation executes no jobs itself

	// Total is the number of inputs, or with Growing the number read so far.
	Total   int64 `json:"total"`
	Growing bool  `json:"growing,omitempty"`
	Done    int64 `json:"done"`
	Failed  int64 `json:"failed"` // including cancelled jobs

	// Running lists the jobs whose programs run now. The worker's other leases wait for a slot.
	Running []RunningJob `json:"running,omitempty"`
	// Ended is set in the last heartbeat of an invocation.
	Ended bool `json:"ended,omitempty"`
}

// RunningJob is a job whose program has been running for some seconds.
type RunningJob struct {
	ID      string  `json:"id"`
	Seconds float64 `json:"seconds"`
}

// RunControl is the response to a RunHeartbeat.
type RunControl struct {
	// Cancelled is set if the run was cancelled while this invocation was active.
	Cancelled bool `json:"cancelled,omitempty"`
	// Paused is set while the queue, or the kind of the run, is paused.
	Paused bool `json:"paused,omitempty"`
	// CancelledJobs is the number of cancelled jobs in the run.
	CancelledJobs int64 `json:"cancelled_jobs"`
}
