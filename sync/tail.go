package sync

import (
	"slices"
	"sort"

	"workmanager/jobs"
)

// maxTail bounds the rows kept in memory after their commit, about 500 bytes
// each: a peer in sync requests these, and reading them back from the disk
// would cost a sixth of the commit.
const maxTail = 4096

// maxTailExtraBytes bounds the bytes of the cached rows' checkpoints and briefs. Beyond the limit all rows
// are read from the disk, which is as fast as the network.
const maxTailExtraBytes = 8 << 20

// tail caches the newest committed rows in lseq order: every row with from < lseq <= last. A row that changed twice
// appears twice. core.mu guards the tail.
type tail struct {
	from, last jobs.LSeq
	results    jobs.RSeq // newest result sequence number committed, 0 while it is not known
	rows       []jobs.Changed
	extraBytes int // upper bound on the total ExtraBytes of rows
}

// add appends the rows of a transaction.
func (t *tail) add(changed []jobs.Changed) {
	t.last = changed[len(changed)-1].LSeq
	for i := range changed {
		t.results = max(t.results, changed[i].RSeq)
		t.extraBytes += changed[i].ExtraBytes()
		// A program job that was written before there was a peer lacks its brief, and so must be read from the disk.
		// Exceeding the limit clears the tail below.
		if c := &changed[i]; c.Job.Kind != "" && !c.Job.Purged && c.Brief == nil {
			t.extraBytes = maxTailExtraBytes + 1
		}
	}

	if t.extraBytes > maxTailExtraBytes {
		t.clear()
		return
	}

	if len(changed) > maxTail {
		changed, t.rows = changed[len(changed)-maxTail:], t.rows[:0]
	}
	if n := len(t.rows) + len(changed); n > 2*maxTail { // trim rarely, so that adding is cheap
		kept := t.rows[n-maxTail-len(changed):]
		n = copy(t.rows, kept)
		clear(t.rows[n:])
		t.rows = t.rows[:n]
	}

	t.rows = append(t.rows, changed...)
	if len(t.rows) > 0 && len(t.rows) >= maxTail {
		t.from = t.rows[0].LSeq - 1
	}
}

// skip advances past the rows of a transaction without caching them, because there is no peer to read them.
func (t *tail) skip(changed []jobs.Changed) {
	t.last = changed[len(changed)-1].LSeq
	t.clear()
	t.results = 0
}

// trim removes the rows up to a position, which the peer has confirmed.
func (t *tail) trim(to jobs.LSeq) {
	n := sort.Search(len(t.rows), func(i int) bool { return t.rows[i].LSeq > to })
	if n == 0 {
		return
	}
	t.from = max(t.from, t.rows[n-1].LSeq)
	for i := range t.rows[:n] {
		t.extraBytes -= t.rows[i].ExtraBytes()
	}
	t.rows = slices.Delete(t.rows, 0, n)
}

// clear removes all rows.
func (t *tail) clear() {
	clear(t.rows)
	t.from, t.rows, t.extraBytes = t.last, t.rows[:0], 0
}

// chunk returns the feed's response to q, or false if the tail lacks rows and the disk must be read.
func (t *tail) chunk(q jobs.FeedQuery, boot jobs.ID) (jobs.Chunk, bool) {
	if q.Cursor.At < t.from || q.Cursor.Refilling() {
		return jobs.Chunk{}, false
	}

	first := len(t.rows)
	for first > 0 && t.rows[first-1].LSeq > q.Cursor.At {
		first--
	}

	limit, bytes := max(min(q.Rows, q.Bytes/tailRowBytes), 1), q.Bytes
	c := jobs.Chunk{Boot: boot}

	latest := make(map[jobs.ID]jobs.LSeq, len(t.rows)-first)
	for i := first; i < len(t.rows); i++ {
		latest[t.rows[i].Job.ID] = t.rows[i].LSeq
	}

	at := t.last
	for i := first; i < len(t.rows); i++ {
		r := &t.rows[i]
		if r.Via != (jobs.ID{}) && r.Via == q.Me || latest[r.Job.ID] != r.LSeq {
			continue
		}
		if n := len(c.Rows); n == limit || n > 0 && bytes <= 0 {
			at, c.More = c.Rows[n-1].LSeq, true
			break
		}

		if c.Rows == nil {
			c.Rows = make([]jobs.Row, 0, min(limit, len(t.rows)-i))
		}
		c.Rows = append(c.Rows, r.Row)
		bytes -= tailRowBytes + r.ExtraBytes()
	}

	c.Next = q.Cursor.Advance(boot, t.last, at, 0)
	c.RCov, c.HasRCov = t.results, !c.More && t.results > 0
	return c, true
}

// tailRowBytes is the approximate size of a row on the network.
const tailRowBytes = 250
