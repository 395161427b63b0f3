package agent

import (
	"bytes"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// The resolution of a file's change time is a timer tick, or up to two seconds on old file systems.
const (
	fineResolution   = 20 * time.Millisecond
	coarseResolution = 2 * time.Second
)

// stamp identifies one version of a file. Unlike mtime, ctime cannot be restored by a program.
type stamp struct {
	inode              uint64
	mode, uid, gid     uint32
	size, mtime, ctime int64
}

// stampOf returns the zero stamp for a missing file.
func stampOf(path string) stamp {
	var s unix.Stat_t
	if unix.Lstat(path, &s) != nil {
		return stamp{}
	}
	return stamp{uint64(s.Ino), uint32(s.Mode), s.Uid, s.Gid, s.Size, s.Mtim.Nano(), s.Ctim.Nano()}
}

// FileCopy detects changes to a copy of a file that is given to one job after another.
type FileCopy struct {
	path             string
	stamp            stamp
	settlesAt        time.Time // a write before this time may leave ctime unchanged
	isSettled        bool      // the latest job started after settlesAt
	hasReliableTimes bool
}

// WatchCopy records the state of a new copy, before the first job starts.
func WatchCopy(path string) *FileCopy {
	c := &FileCopy{path: path, stamp: stampOf(path), hasReliableTimes: hasReliableTimes(path)}
	if c.settlesAt = time.Now().Add(fineResolution); c.stamp.ctime%int64(time.Second) == 0 {
		c.settlesAt = time.Now().Add(coarseResolution)
	}
	return c
}

// IsIntact reports, before another job starts, whether all jobs have left the copy unchanged. The
// contents are compared with the file original only if timestamps could have missed a write.
func (c *FileCopy) IsIntact(original string) bool {
	if stampOf(c.path) != c.stamp || !(c.isSettled && c.hasReliableTimes) && !c.hasContentsOf(original) {
		return false
	}
	c.isSettled = time.Now().After(c.settlesAt)
	return true
}

// hasContentsOf reports whether the copy has the same bytes as another file.
func (c *FileCopy) hasContentsOf(original string) bool {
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
	size := min(c.stamp.size+1, 128<<10)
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
