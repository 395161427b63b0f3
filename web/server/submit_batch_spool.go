package server

import (
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// Limits on the bytes of replies buffered for a slow client: first in memory, then in an unlinked file. Beyond
// them, the batch blocks.
const (
	spoolMemory        = 256 << 10
	maxSpoolFileBytes  = 1 << 30
	maxTotalSpoolBytes = 4 << 30 // total for all batches
)

// spool is a queue of reply bytes between the committing stages and the sending stage, with a single
// reader and a single writer.
type spool struct {
	dir            string
	rc             *http.ResponseController
	totalFileBytes *atomic.Int64 // bytes in the files of all batches

	mu             sync.Mutex // guards what follows
	changed        sync.Cond
	mem            []byte // the oldest bytes
	head           int    // bytes of mem already taken
	file           *os.File
	isFileUnusable bool  // the file cannot be created, or is full
	r, w           int64 // read and write offsets in the file
	ended          bool  // nothing more will be put
	full           bool  // put is blocked until the client reads
	hasBodyEnded   bool  // the client has sent its whole body, so it should be reading
	closed         bool  // nothing more will be taken
	isWithholding  bool  // withhold replies until the body has ended or the spool is full
}

func newSpool(dir string, rc *http.ResponseController, all *atomic.Int64) *spool {
	q := &spool{dir: dir, rc: rc, totalFileBytes: all}
	q.changed.L = &q.mu
	return q
}

// put adds p. It waits when the client is far behind, and returns false after close.
func (q *spool) put(p []byte) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(p) > 0 && !q.closed {
		// Bytes go to memory only while none are in the file, to stay in order.
		if q.w == q.r && len(q.mem)-q.head < spoolMemory {
			n := min(len(p), spoolMemory-(len(q.mem)-q.head))
			if q.head > 0 && len(q.mem)+n > cap(q.mem) {
				q.mem = q.mem[:copy(q.mem, q.mem[q.head:])]
				q.head = 0
			}
			q.mem = append(q.mem, p[:n]...)
			p = p[n:]
			q.changed.Broadcast()
			continue
		}

		if n := q.spill(p); n > 0 {
			p = p[n:]
			continue
		}

		if !q.full {
			q.full = true
			q.isWithholding = false
			q.setWriteDeadline()
			q.changed.Broadcast()
		}
		q.changed.Wait()
	}

	q.full = false
	return !q.closed
}

// spill writes as much of p to the file as fits, and returns how much.
func (q *spool) spill(p []byte) int {
	if q.isFileUnusable || q.w+int64(len(p)) > maxSpoolFileBytes {
		return 0
	}
	if q.totalFileBytes.Add(int64(len(p))) > maxTotalSpoolBytes {
		q.totalFileBytes.Add(int64(-len(p)))
		return 0
	}

	n := 0
	defer func() { q.totalFileBytes.Add(int64(n - len(p))) }() // subtract the bytes that were counted above but not written

	if q.file == nil {
		f, err := os.CreateTemp(q.dir, "replies-*")
		if err != nil {
			q.isFileUnusable = true
			return 0
		}
		if err := os.Remove(f.Name()); err != nil {
			_ = f.Close() // the file is abandoned anyway
			q.isFileUnusable = true
			return 0
		}
		q.file = f
	}

	var err error
	n, err = q.file.WriteAt(p, q.w)
	q.w += int64(n)
	if err != nil {
		q.isFileUnusable = true // take resets this once it has emptied the file
	}
	return n
}

// take waits for bytes and moves the oldest into p; more reports whether others are buffered. The
// count is 0 at the end.
func (q *spool) take(p []byte) (n int, more bool, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for !q.isReady() && !q.ended && !q.closed {
		q.changed.Wait()
	}
	if q.closed {
		return 0, false, io.ErrClosedPipe
	}

	if q.head < len(q.mem) {
		n = copy(p, q.mem[q.head:])
		if q.head += n; q.head == len(q.mem) {
			q.mem, q.head = q.mem[:0], 0
		}
	} else if q.r < q.w {
		n, err = q.file.ReadAt(p[:min(int64(len(p)), q.w-q.r)], q.r)
		if err == io.EOF && n > 0 {
			err = nil
		}
		if q.r += int64(n); q.r == q.w {
			q.totalFileBytes.Add(-q.w)
			q.r, q.w, q.isFileUnusable = 0, 0, false
			_ = q.file.Truncate(0) // only to free the disk space early
		}
	}

	q.changed.Broadcast()
	return n, !q.isEmpty(), err
}

// isReady reports whether there are bytes that may be taken. mu is held.
func (q *spool) isReady() bool { return !q.isWithholding && !q.isEmpty() }

// isEmpty reports whether all bytes have been taken. mu is held.
func (q *spool) isEmpty() bool { return q.head == len(q.mem) && q.r == q.w }

// A simple client reads replies only after sending everything. So a write to the client has no deadline
// while the body is still arriving. It gets one once the body has ended or the spool is full.

// markBodyEnded must be called when the client has sent its whole body.
func (q *spool) markBodyEnded() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.hasBodyEnded = true
	q.isWithholding = false
	q.setWriteDeadline()
	q.changed.Broadcast()
}

// beforeWrite sets the deadline of the next write to the client.
func (q *spool) beforeWrite() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.hasBodyEnded || q.full {
		q.setWriteDeadline()
	} else {
		_ = q.rc.SetWriteDeadline(time.Time{}) // not supported in tests without a connection
	}
}

func (q *spool) setWriteDeadline() {
	_ = q.rc.SetWriteDeadline(time.Now().Add(replyTimeout)) // not supported in tests without a connection
}

// end must be called after the last put.
func (q *spool) end() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ended = true
	q.changed.Broadcast()
}

// close ends the queue for the reader, and removes the file.
func (q *spool) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	if q.file != nil {
		_ = q.file.Close() // the file is unlinked and is not read again
		q.file = nil
		q.totalFileBytes.Add(-q.w)
		q.r, q.w = 0, 0
	}
	q.changed.Broadcast()
}
