package jobs

// Source locates a job of a local run in the run's journal. The private node indexes such jobs: it has
// their rows, and leaves their outputs and logs in the journal. A Source is immutable.
type Source struct {
	// Segment is the part of the journal that has the job's latest record, and Revision is that record's revision.
	Segment  string `json:"segment"`
	Revision uint32 `json:"revision,omitempty"`
	// Host and Slot are as in Usage, for the running attempt.
	Host   string `json:"host,omitempty"`
	Slot   int    `json:"slot,omitempty"`
	Output Extent `json:"output,omitzero"`
	Log    Extent `json:"log,omitzero"`
	// IsReplaced is set if the job had failed, and is cancelled because the run was resumed with a corrected input.
	IsReplaced bool `json:"replaced,omitempty"`
}

// Extent locates bytes in a segment of a journal.
type Extent struct {
	Segment  string `json:"segment,omitempty"` // "" means Source.Segment
	Location uint8  `json:"in,omitempty"`      // a journal.Location: where the bytes are stored
	Offset   int64  `json:"at,omitempty"`
	Size     int64  `json:"size,omitempty"`
	CRC      uint32 `json:"crc,omitempty"`
}
