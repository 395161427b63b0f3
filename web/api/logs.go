package api

// JobLogs is the next part of a program job's stdout and stderr. Both chunks belong to the same attempt.
type JobLogs struct {
	ID    string `json:"id"`
	State string `json:"state"`
	// NewAttempt is set if the chunks belong to a later attempt than those before the cursor.
	NewAttempt bool     `json:"new_attempt,omitempty"`
	Stdout     LogChunk `json:"stdout"`
	Stderr     LogChunk `json:"stderr"`
	// Error is why an attempt has failed, and is reported once.
	Error string `json:"error,omitempty"`
	// Waiting explains why a running job has no live log.
	Waiting string `json:"waiting,omitempty"`
	// Ended is set if the job has ended and nothing follows.
	Ended  bool   `json:"ended"`
	Cursor string `json:"cursor"`
}

// LogChunk is a range of the stdout or stderr of an attempt.
type LogChunk struct {
	Offset int64 `json:"offset" validate:"min=0,max=9007199254740992"` // position of Data in the stream
	// Missing is the number of requested bytes before Offset that are no longer available.
	Missing int64  `json:"missing,omitempty" validate:"min=0,max=9007199254740992"`
	Data    []byte `json:"data,omitempty" validate:"max=1048576"`
	// Note explains why the stream is absent or incomplete.
	Note string `json:"note,omitempty" validate:"max=200"`
}

// End returns the offset of the next chunk.
func (c *LogChunk) End() int64 { return c.Offset + int64(len(c.Data)) }

// LogRequest lists the watched jobs whose live logs a run should upload.
type LogRequest struct {
	Jobs []string `json:"jobs"`
	// Unread is set while a watcher has yet to fetch uploaded bytes.
	Unread bool `json:"unread,omitempty"`
}

// LogUpload is a part of the live log of a watched job, sent by the run that executes the job.
type LogUpload struct {
	ID     string `json:"id" validate:"required"`
	Worker string `json:"worker" validate:"max=100"` // the worker name under which the job is leased
	// Sequence identifies the attempt, and increases with each program that the process starts.
	Sequence int64    `json:"sequence" validate:"min=1"`
	Stdout   LogChunk `json:"stdout"`
	Stderr   LogChunk `json:"stderr"`
	// Ended is set if the chunks reach the end of the attempt.
	Ended bool `json:"ended,omitempty"`
}

// LeaseLog is the body of POST /v1/leases/{ticket}/log: a part of the stderr that the worker will report
// for the attempt.
type LeaseLog struct {
	Stderr LogChunk `json:"stderr"`
	// Ended is set if the chunk reaches the end of the attempt.
	Ended bool `json:"ended,omitempty"`
}

// LogReceipt is the response to a LogUpload or a LeaseLog.
type LogReceipt struct {
	// Watched is false if the node does not need the log.
	Watched bool `json:"watched"`
	// Stdout and Stderr are the offsets at which the next upload must begin.
	Stdout int64 `json:"stdout"`
	Stderr int64 `json:"stderr"`
}
