package store

import (
	"sync"
	"time"
)

const (
	// SlowCommit is the duration from which a commit counts as slow. A disk is slow if most commits of the last
	// minute, and at least minSlowCommits, were slow.
	SlowCommit     = 250 * time.Millisecond
	minSlowCommits = 5
	// pageWriteTime is the extra time that a commit may take for each page, so that large commits on a healthy
	// disk are not slow. It equals 40 MB/s, a third of the throughput of a basic cloud volume.
	pageWriteTime = 100 * time.Microsecond
)

// commitWindow counts the commits of the last minute. It is safe for concurrent use.
type commitWindow struct {
	mu        sync.Mutex     // guards the rest
	buckets   []commitBucket // oldest first
	all, slow int            // the sums over buckets
}

// commitBucket counts the commits of one second.
type commitBucket struct {
	start     time.Time
	all, slow int
}

// record counts a commit that wrote the given number of pages. One without pages does not wait for the disk, and is ignored.
func (w *commitWindow) record(took time.Duration, pages int) {
	if pages == 0 {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if n := len(w.buckets); n == 0 || now.Sub(w.buckets[n-1].start) >= time.Second {
		w.expire(now)
		w.buckets = append(w.buckets, commitBucket{start: now})
	}

	last := &w.buckets[len(w.buckets)-1]
	last.all++
	w.all++
	if took > SlowCommit+time.Duration(pages)*pageWriteTime {
		last.slow++
		w.slow++
	}
}

// expire drops the buckets that are a minute old; mu is held.
func (w *commitWindow) expire(now time.Time) {
	for len(w.buckets) > 0 && now.Sub(w.buckets[0].start) >= time.Minute {
		w.all -= w.buckets[0].all
		w.slow -= w.buckets[0].slow
		w.buckets = w.buckets[1:]
	}
}

// IsDiskSlow reports whether most commits of the last minute were slow. See SlowCommit.
func (s *core) IsDiskSlow() bool {
	w := &s.timing.recent
	w.mu.Lock()
	defer w.mu.Unlock()
	w.expire(time.Now())
	return w.slow >= minSlowCommits && 2*w.slow > w.all
}
