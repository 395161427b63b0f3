package sync

import (
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

const (
	// overheadFactor is how much longer than an empty chunk one with old rows may take while clients write.
	overheadFactor = 4
	// probeInterval is the number of chunks from one measurement of an empty chunk to the next.
	probeInterval = 32
	// minOldRows is the fewest old rows of any other chunk.
	minOldRows = 16
	// busyPeriod is how long after a write more writes are expected.
	busyPeriod = 10 * time.Second
)

// chunkSizer chooses how many rows to request during a backfill.
//
// A write at the peer waits for three commits here: the current chunk, the prefetched one, and its own. So chunks
// should be short. But each has an overhead, a round trip or a sync of the disk, and short chunks would starve the
// backfill where that is large. The sizer therefore measures the overhead, and keeps it a fixed share of the time.
type chunkSizer struct {
	chunks    int           // requested while clients write
	oldRows   int           // rows of the backfill per chunk
	overhead  time.Duration // the duration of a chunk without old rows
	wroteAt   time.Time     // when either node last had a new row
	lastLocal jobs.LSeq     // this node's newest own row
}

// next returns the size of the chunk that follows c, and whether that chunk measures the overhead. lastLocal is this
// node's newest own row.
func (s *chunkSizer) next(now time.Time, c *jobs.Chunk, lastLocal jobs.LSeq) (rows int, isProbe bool) {
	newRows := 0
	for newRows < len(c.Rows) && c.Rows[newRows].LSeq > c.Next.BackTo {
		newRows++
	}
	if newRows > 0 || lastLocal > s.lastLocal {
		s.wroteAt = now
	}
	s.lastLocal = lastLocal

	isBusy := now.Sub(s.wroteAt).Abs() < busyPeriod
	if !isBusy || !c.Next.Refilling() {
		return wire.MaxChunkRows, false
	}

	// New rows fill a chunk first. Leave room for those that wait, and for as many as c has.
	rows = int(min(c.Next.SeenHead-c.Next.At, wire.MaxChunkRows)) + newRows + 1
	isProbe = s.chunks%probeInterval < 2 // the first also pays for the aftermath of the large chunk before it
	s.chunks++
	if !isProbe {
		rows += s.oldRows
	}
	return min(rows, wire.MaxChunkRows), isProbe
}

// record notes the duration of a chunk with the given number of rows.
func (s *chunkSizer) record(rows int, took time.Duration, isProbe bool) {
	switch {
	case isProbe && s.overhead == 0:
		s.overhead = took
	case isProbe:
		s.overhead = min(took, s.overhead+s.overhead/2) // one slow commit may be an outlier
	case s.overhead == 0 || took <= 0:
		s.oldRows = wire.MaxChunkRows
	default:
		fitting := min(time.Duration(rows)*overheadFactor*s.overhead/took, wire.MaxChunkRows)
		previous := min(s.oldRows, 2*int(fitting)) // shrink at once when the writes begin
		s.oldRows = max((previous+int(fitting))/2, minOldRows)
	}
}
