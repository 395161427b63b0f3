package api

// EndedQuery selects ended jobs: those of one of the caller's runs, or with only IDs, any that the caller may read.
type EndedQuery struct {
	Run string `json:"run" validate:"max=255"` // as in Run.Run
	// IDs names the jobs. Without IDs, the response has the jobs that have ended since After.
	IDs   []string `json:"ids,omitempty" validate:"max=1000"`
	After string   `json:"after,omitempty" validate:"max=200"` // the previous EndedJobs.Cursor; "" means now
	// ExceptWorker leaves out the jobs whose last attempt was by this worker.
	ExceptWorker string `json:"except_worker,omitempty" validate:"max=100"`
	// MaxOutputBytes is the size of the largest output to include.
	MaxOutputBytes int64 `json:"max_output_bytes,omitempty" validate:"min=0,max=65536"`
	// Kind, if set, is the kind whose jobs EndedJobs.Queued counts.
	Kind string `json:"kind,omitempty"`
}

// EndedJobs is the response to an EndedQuery. It may omit jobs and outputs, so a caller must still poll
// for a job that does not appear.
type EndedJobs struct {
	Jobs   []EndedJob `json:"jobs"`
	Cursor string     `json:"cursor,omitempty"`
	// Queued counts the caller's jobs of the kind that wait for a worker, up to MaxQueuedCount.
	Queued int `json:"queued"`
}

// MaxQueuedCount bounds EndedJobs.Queued.
const MaxQueuedCount = 1000

// EndedJob is a job with its output, if that is small. A job of a run also has the tail of its stderr.
type EndedJob struct {
	Job    Job    `json:"job"`
	Stderr []byte `json:"stderr,omitempty"`
	Output []byte `json:"output,omitempty"`
}

// EndedPage is the response to GET /v1/ended: the program jobs that have ended since a cursor.
type EndedPage struct {
	Jobs   []Job  `json:"jobs"`
	Cursor string `json:"cursor"` // pass it as the parameter "after" in the next request, to either node
	More   bool   `json:"more"`   // more jobs are available, so the next request will not wait
	// Restarted means that the cursor was unknown or older than the retention, so jobs may repeat or be missing.
	Restarted bool `json:"restarted,omitempty"`
}
