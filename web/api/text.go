package api

const (
	// MaxTextBytes bounds the live text of a handler's call. A worker drops what the handler emits beyond it.
	MaxTextBytes = 1 << 20
	// MaxTextUploadBytes bounds the text of a TextUpload, and MaxTextParts its parts.
	MaxTextUploadBytes = 128 << 10
	MaxTextParts       = 1000
)

// JobText is the response of GET /v1/jobs/{id}/text: the live text that follows a cursor.
type JobText struct {
	Text string `json:"text"`
	// Restart is set if the text before the cursor is void, because the handler was called again or the job was purged.
	Restart bool   `json:"restart"`
	State   string `json:"state"`
	// Ended is set if the job has ended and nothing follows.
	Ended bool `json:"ended"`
	// Whole is set with Ended if the reader is known to have all that the handler's last call has emitted.
	Whole  bool   `json:"whole"`
	Cursor string `json:"cursor"`
}

// TextUpload is the body of POST /v1/texts, with which a worker sends the new text of all its jobs.
type TextUpload struct {
	Parts []TextPart `json:"parts" validate:"max=1000,dive"`
}

// TextPart is a range of the live text of a lease.
type TextPart struct {
	Lease string `json:"lease"`
	// Call counts the earlier calls of the handler under this lease. A higher number restarts the text.
	Call   int    `json:"call,omitempty" validate:"min=0,max=65535"`
	Offset int64  `json:"offset" validate:"min=0,max=1048576"` // in bytes of UTF-8
	Text   string `json:"text"`
	// Last is set if the handler has returned, and the part reaches the end of what it has emitted.
	Last bool `json:"last,omitempty"`
}

// TextReceipt has, for each part of a TextUpload, the offset from which to continue, or TextRefused.
type TextReceipt struct {
	Offsets []int64 `json:"offsets"`
}

// TextRefused is the offset for a part whose lease is not current, or for which the node has no room.
const TextRefused = -1
