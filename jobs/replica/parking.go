package replica

import (
	"io"
	"time"

	"workmanager/jobs"
)

// A node applies a version (one state of a job's row) from the peer only after fetching the blobs (input, files or
// output) that the version references. Until then the version is "parked": stored beside the current
// row, but not visible to readers.

// Want is a request to the peer for one blob of a parked version.
type Want struct {
	ID   jobs.ID
	Sum  jobs.Value
	Size int64
	Boot jobs.ID   // identifies the start of the peer process that sent the version
	LSeq jobs.LSeq // the version's position in the peer's feed, which lists its rows in commit order
}

// SizeClasses is the number of size classes that are fetched concurrently, so that large blobs
// do not delay small blobs and small blobs do not starve large blobs.
const SizeClasses = 3

// SizeClass returns the blob's size class; 0 is the smallest.
func (w Want) SizeClass() int {
	switch {
	case w.Size <= 256<<10:
		return 0
	case w.Size <= 8<<20:
		return 1
	}
	return 2
}

// Parking summarizes a node's parked versions. A job gets a sequence number when first parked,
// and keeps the number when a newer version replaces the parked version.
type Parking struct {
	Jobs  int
	Bytes int64  // size of the missing blobs
	Next  uint64 // the next sequence number

	// The job that has been parked longest, and since when. Oldest is its sequence number.
	Oldest uint64
	Since  time.Time
	Boot   jobs.ID   // the peer's boot
	From   jobs.LSeq // position of the job's first parked version in the peer's feed
}

// Any reports whether a version is parked.
func (p Parking) Any() bool { return p.Jobs > 0 }

// Offer is the peer's response to a Want: the blob, or else the job's current row. Both are nil
// if the peer has neither.
type Offer struct {
	Body io.ReadCloser
	Row  *jobs.Row
}

// Effect acknowledges to the peer that this node has applied a job's row and has the blobs. The job's
// stored state on this node is Rank or higher, in the order open, failed, cancelled, completed.
type Effect struct {
	ID   jobs.ID
	Rank jobs.Rank
}
