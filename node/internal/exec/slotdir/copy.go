package slotdir

import (
	"bytes"
	"io"
	"os"
	"time"

	"workmanager/jobs/lib/disk"
)

// The resolution of a file's change time is a timer tick, or up to two seconds on old file systems.
const (
	fineResolution   = 20 * time.Millisecond
	coarseResolution = 2 * time.Second
)

// fileCopy detects changes to a copy of a file that is given to one job after another.
type fileCopy struct {
	path             string
	stamp            disk.Stamp
	racyUntil        time.Time // a write before this time may leave ctime unchanged
	startedAfterRace bool      // the latest job started after racyUntil
	hasReliableTimes bool
}

// watchCopy records the state of a new copy, before the first job starts.
func watchCopy(path string) *fileCopy {
	c := &fileCopy{path: path, stamp: disk.StampOf(path), hasReliableTimes: hasReliableTimes(path)}
	c.racyUntil = time.Now().Add(fineResolution)
	if c.stamp.Ctime%int64(time.Second) == 0 {
		c.racyUntil = time.Now().Add(coarseResolution)
	}
	return c
}

// isIntact reports, before another job starts, whether all jobs have left the copy unchanged. The
// contents are compared with the file at the path original only if timestamps could have missed a write.
func (c *fileCopy) isIntact(original string) bool {
	if disk.StampOf(c.path) != c.stamp {
		return false
	}
	isStampEnough := c.startedAfterRace && c.hasReliableTimes
	if !isStampEnough && !c.hasContentsOf(original) {
		return false
	}
	c.startedAfterRace = time.Now().After(c.racyUntil)
	return true
}

// hasContentsOf reports whether the copy has the same bytes as another file.
func (c *fileCopy) hasContentsOf(original string) bool {
	f1, err := os.Open(c.path)
	if err != nil {
		return false
	}
	defer f1.Close()
	f2, err := os.Open(original)
	if err != nil {
		return false
	}
	defer f2.Close()
	size := min(c.stamp.Size+1, 128<<10)
	for b1, b2 := make([]byte, size), make([]byte, size); ; {
		n1, err1 := io.ReadFull(f1, b1)
		n2, err2 := io.ReadFull(f2, b2)
		if err1 != err2 || !bytes.Equal(b1[:n1], b2[:n2]) {
			return false
		}
		if err1 != nil {
			return err1 == io.EOF || err1 == io.ErrUnexpectedEOF
		}
	}
}
