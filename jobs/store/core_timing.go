package store

import (
	"slices"
	"sync"
	"time"
)

// commitBounds are the upper bounds of the histogram buckets in Commits. A commit is an fsync, which takes
// 0.1 ms on a good server disk and about 10 ms on a bad one.
var commitBounds = []time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond, time.Millisecond, 2500 * time.Microsecond,
	5 * time.Millisecond, 10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond,
	250 * time.Millisecond, 500 * time.Millisecond, time.Second, 2500 * time.Millisecond, 10 * time.Second,
}

// Commits is a histogram of the durations of a store's transactions since Open, including failed transactions.
type Commits struct {
	Count, Rows int64
	Sum         time.Duration
	Bounds      []time.Duration
	AtMost      []int64 // how many took no longer than each of Bounds
}

// timing measures transactions. It is safe for concurrent use.
type timing struct {
	recent commitWindow

	mu    sync.Mutex // guards the rest
	count int64
	rows  int64
	sum   time.Duration
	in    []int64 // counts per bucket of commitBounds, plus a last one for longer transactions
}

func (t *timing) record(took time.Duration, rows int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.in == nil {
		t.in = make([]int64, len(commitBounds)+1)
	}
	i, _ := slices.BinarySearch(commitBounds, took)
	t.in[i]++
	t.count++
	t.rows += int64(rows)
	t.sum += took
}

// Commits returns how long the transactions took.
func (s *core) Commits() Commits {
	t := &s.timing
	t.mu.Lock()
	defer t.mu.Unlock()
	c := Commits{Count: t.count, Rows: t.rows, Sum: t.sum, Bounds: slices.Clone(commitBounds), AtMost: make([]int64, len(commitBounds))}
	n := int64(0)
	for i := range c.AtMost {
		if t.in != nil {
			n += t.in[i]
		}
		c.AtMost[i] = n
	}
	return c
}
