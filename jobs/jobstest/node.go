package jobstest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
)

// fixture is a pair of nodes that share a clock.
type fixture struct {
	t       testing.TB
	newDisk func() Disk
	now     time.Time
	a, b    *node
	lastID  int // number of IDs generated
}

// node is a disk and the store that is open on it.
type node struct {
	Store
	w         *fixture
	name      string
	disk      Disk
	lastLSeq  jobs.LSeq      // the highest lseq passed to OnCommit
	stamped   []jobs.Changed // the rows last passed to OnStamp, which runs before their commit
	committed []jobs.Changed // the rows last passed to OnCommit
}

func newFixture(t testing.TB, newDisk func() Disk) *fixture {
	w := &fixture{t: t, newDisk: newDisk, now: time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)}
	w.a, w.b = w.newNode("a"), w.newNode("b")
	w.a.setPeer(w.b)
	w.b.setPeer(w.a)
	return w
}

func (w *fixture) newNode(name string) *node {
	n := &node{w: w, name: name, disk: w.newDisk()}
	n.open()
	w.t.Cleanup(func() { n.must(n.Close()) })
	return n
}

// newID returns a new ID.
func (w *fixture) newID() jobs.ID {
	w.lastID++
	return jobs.KeyID("jobstest", "", fmt.Sprint(w.lastID))
}

// newJobs returns n new jobs, each with a different v1.
func (w *fixture) newJobs(n int, iterations uint64) []jobs.Job {
	batch := make([]jobs.Job, n)
	for i := range batch {
		id := w.newID()
		batch[i] = jobs.Job{ID: id, V1: jobs.Value{0: 1, 60: byte(w.lastID >> 16), 61: byte(w.lastID >> 8), 62: byte(w.lastID)}, Iterations: iterations}
	}
	return batch
}

func (n *node) must(err error) {
	n.w.t.Helper()
	if err != nil {
		n.w.t.Fatalf("node %s: %v", n.name, err)
	}
}

func (n *node) errorf(format string, args ...any) {
	n.w.t.Helper()
	n.w.t.Errorf("node %s: %s", n.name, fmt.Sprintf(format, args...))
}

// formatRow formats a row for a failure message, with the fields in which two rows may differ.
func formatRow(r jobs.Row) string {
	j, zero := r.Job, jobs.Value{}
	at := func(t time.Time) string {
		if t.IsZero() {
			return "-"
		}
		return t.Format("15:04:05.000000")
	}

	v := func(v jobs.Value) string {
		if v == zero {
			return "-"
		}
		return fmt.Sprintf("%x..%x", v[:2], v[61:])
	}

	return fmt.Sprintf("{%d: %x %v v1 %s x %d p%d origin %s home %s/%d created %s gc %s done %s result %s err %q verified %v pulled %v purged %v ck %d %s attempts %d lost %d restarts %d retries %d owner %q ext %x}",
		r.LSeq, j.ID[:3], j.Rank, v(j.V1), j.Iterations, j.Priority, j.Origin, j.Home, j.OwnEpoch, at(j.CreatedAt), at(j.GCAfter), at(j.DoneAt),
		v(j.Result), j.Err, j.Verified, j.Pulled, j.Purged, j.Checkpoint.Done, v(j.Checkpoint.Value), j.Attempts, j.Lost, j.Restarts, j.Retries, j.Owner, r.Ext)
}

func formatChunk(c jobs.Chunk) string {
	rows := ""
	for _, r := range c.Rows {
		rows += "\n\t" + formatRow(r)
	}
	return fmt.Sprintf("{of %s reset %v from %+v next %+v more %v rcov %d %v floor %v%s}", c.Peer, c.Reset, c.From, c.Next, c.More, c.RCov, c.HasRCov, c.Floor, rows)
}

func (n *node) open() {
	n.lastLSeq = 0
	n.Store = n.disk.Open(Options{
		Node: n.name, Now: func() time.Time { return n.w.now },
		OnStamp: func(c []jobs.Changed) { n.stamped = slices.Clone(c) },
		OnCommit: func(c []jobs.Changed) {
			n.committed = slices.Clone(c)
			if len(c) != len(n.stamped) {
				n.errorf("OnCommit tells %d rows, OnStamp told %d", len(c), len(n.stamped))
				return
			}

			for i := range c {
				if c[i].LSeq <= n.lastLSeq || c[i].LSeq != n.stamped[i].LSeq || !c[i].Job.Equal(n.stamped[i].Job) || c[i].Via != n.stamped[i].Via || c[i].Copy != n.stamped[i].Copy {
					n.errorf("OnCommit tells %s after lseq %d, OnStamp told %s", formatRow(c[i].Row), n.lastLSeq, formatRow(n.stamped[i].Row))
				}
				n.lastLSeq = c[i].LSeq
			}
		},
	})
}

// restart closes the store and opens it again.
func (n *node) restart() {
	n.w.t.Helper()
	n.must(n.Close())
	n.open()
}

// replaceDisk gives the node another disk: an older copy, or an empty one.
func (n *node) replaceDisk(d Disk) {
	n.w.t.Helper()
	n.must(n.Close())
	n.disk = d
	n.open()
}

func (n *node) setPeer(peer *node) {
	n.w.t.Helper()
	n.must(n.SetPeer(context.Background(), peer.name, "", ""))
}

// enqueue enqueues jobs and returns their rows.
func (n *node) enqueue(batch ...jobs.Job) []jobs.Job {
	n.w.t.Helper()
	out, err := n.Enqueue(context.Background(), batch)
	n.must(err)
	created := make([]jobs.Job, len(out))
	for i, o := range out {
		n.must(o.Err)
		created[i] = o.Job
	}
	return created
}

// enqueueOpen enqueues count open jobs, and enqueueCompleted enqueues count completed jobs.
func (n *node) enqueueOpen(count int) []jobs.Job {
	n.w.t.Helper()
	return n.enqueue(n.w.newJobs(count, 100)...)
}
func (n *node) enqueueCompleted(count int) []jobs.Job {
	n.w.t.Helper()
	return n.enqueue(n.w.newJobs(count, 1)...)
}

// record applies one state change and returns the changed job.
func (n *node) record(id jobs.ID, fact func(j jobs.Job, at func() time.Time) (jobs.Job, bool)) jobs.Job {
	n.w.t.Helper()
	out, err := n.Record(context.Background(), []Fact{{ID: id, Apply: fact}})
	n.must(err)
	if !out[0].Found || !out[0].Changed {
		n.errorf("Record() = %+v, want it to change job %v", out[0], id)
	}
	return out[0].Job
}

func complete(v jobs.Value) func(jobs.Job, func() time.Time) (jobs.Job, bool) {
	return func(j jobs.Job, at func() time.Time) (jobs.Job, bool) { return j.Complete(v, at()) }
}
func cancel(j jobs.Job, at func() time.Time) (jobs.Job, bool)     { return j.Cancel(at()) }
func purge(j jobs.Job, at func() time.Time) (jobs.Job, bool)      { return j.Purge(at()) }
func markPulled(j jobs.Job, at func() time.Time) (jobs.Job, bool) { return j.Pull() }
func checkpoint(done uint64) func(jobs.Job, func() time.Time) (jobs.Job, bool) {
	return func(j jobs.Job, _ func() time.Time) (jobs.Job, bool) {
		return j.Advance(jobs.Progress{Done: done, Value: jobs.Value{byte(done), 7}})
	}
}

// readChunk reads a chunk of at most limit rows from the peer's feed, and checks its cursor, flags and row order.
func (n *node) readChunk(peer *node, limit int) jobs.Chunk {
	n.w.t.Helper()
	q := jobs.FeedQuery{Cursor: n.Reading().Cursor, Me: n.Boot(), Rows: limit, Bytes: 1 << 20}
	c, err := peer.Feed(context.Background(), q)
	n.must(err)

	fail := func(what string) {
		n.w.t.Helper()
		n.errorf("Feed(%+v) of %s, head %d: %s: %+v", q, peer.name, peer.Head(), what, c)
	}

	next := c.Next
	start := q.Cursor
	if c.Reset {
		start = jobs.Begin(peer.Boot(), peer.Head(), q.Cursor)
	}
	switch {
	case c.Peer != peer.name || c.Boot != peer.Boot() || next.Boot != peer.Boot():
		fail("not from this start of the peer")
	case c.From != q.Cursor:
		fail("does not say what it was asked with")
	case len(c.Rows) > limit:
		fail("too many rows")
	case next.SeenHead != peer.Head() || next.At > next.SeenHead:
		fail("a head that is not the peer's")
	case next.At < start.At || next.Refilling() && next.BackAt < start.BackAt:
		fail("the cursor goes back")
	case c.Reset == peer.Chain().Covers(q.Cursor):
		fail("a reset where none is due, or none where it is")
	case c.More != (next.At < next.SeenHead || next.Refilling()):
		fail("More is wrong")
	}

	live := true // false from the first backfill row on; those follow the new rows
	for i, r := range c.Rows {
		if live && i > 0 && r.LSeq < c.Rows[i-1].LSeq || r.LSeq <= start.At {
			live = false
		}
		if live && (r.LSeq <= start.At || r.LSeq > next.At) || !live && (r.LSeq <= start.BackAt || r.LSeq > start.BackTo || next.Refilling() && r.LSeq > next.BackAt) ||
			i > 0 && r.LSeq <= c.Rows[i-1].LSeq && !(live || c.Rows[i-1].LSeq > start.At) {
			fail(fmt.Sprintf("row %d at lseq %d is out of place", i, r.LSeq))
		}
	}

	return c
}

// applyChunk applies a chunk and returns the changes.
func (n *node) applyChunk(c jobs.Chunk) []jobs.Changed {
	n.w.t.Helper()
	isCurrent := n.Reading().Cursor == c.From
	had := n.Reading().Cursor
	changed, err := n.Receive(context.Background(), c)
	n.must(err)
	if got := n.Reading().Cursor; isCurrent && got != c.Next || !isCurrent && got != had {
		n.errorf("the cursor is %+v after %s, was %+v", got, formatChunk(c), had)
	}
	return changed
}

// pull reads and applies a chunk.
func (n *node) pull(peer *node, limit int) (jobs.Chunk, []jobs.Changed) {
	n.w.t.Helper()
	c := n.readChunk(peer, limit)
	return c, n.applyChunk(c)
}

// pullAll pulls until nothing is left and returns the rows that arrived.
func (n *node) pullAll(peer *node, limit int) (received []jobs.Row) {
	n.w.t.Helper()
	for range 2000 {
		c, _ := n.pull(peer, limit)
		received = append(received, c.Rows...)
		if !c.More {
			return received
		}
	}
	n.w.t.Fatalf("node %s: the feed of %s has no end", n.name, peer.name)
	return nil
}

// syncBoth replicates in both directions until nothing is left.
func (w *fixture) syncBoth() {
	w.t.Helper()
	for range 10 {
		if received := len(w.a.pullAll(w.b, 1000)) + len(w.b.pullAll(w.a, 1000)); received == 0 {
			return
		}
	}
	w.t.Errorf("rows still go between two nodes that have them")
}

// rows returns every row of a store.
func (n *node) rows() map[jobs.ID]jobs.Row {
	n.w.t.Helper()
	all := map[jobs.ID]jobs.Row{}
	var q jobs.FeedQuery
	q.Rows, q.Bytes = 1<<20, 1<<30

	for {
		c, err := n.Feed(context.Background(), q)
		n.must(err)
		for _, r := range c.Rows {
			if _, twice := all[r.Job.ID]; twice {
				n.errorf("row %v stands twice in the feed", r.Job.ID)
			}
			all[r.Job.ID] = r
		}
		if q.Cursor = c.Next; !c.More {
			return all
		}
	}
}

// row returns one row, which must exist.
func (n *node) row(id jobs.ID) jobs.Row {
	n.w.t.Helper()
	r, found, err := n.Row(context.Background(), id)
	n.must(err)
	if !found {
		n.errorf("no row %v", id)
	}
	return r
}

func (n *node) has(id jobs.ID) bool {
	n.w.t.Helper()
	_, found, err := n.Row(context.Background(), id)
	n.must(err)
	return found
}

// checkEqual checks that both nodes hold equal rows, and that their counters agree.
func (w *fixture) checkEqual() {
	w.t.Helper()
	a, b := w.a.rows(), w.b.rows()
	var sum [2]int64
	for id, r := range a {
		o, ok := b[id]
		if !ok {
			w.t.Errorf("job %v is only at a: %s", id, formatRow(r))
		} else if !r.Job.Equal(o.Job) || string(r.Ext) != string(o.Ext) {
			w.t.Errorf("job %v\nat a %s\nat b %s", id, formatRow(r), formatRow(o))
		}
		sum[0] += r.Job.Hash()
	}

	for id, r := range b {
		if _, ok := a[id]; !ok {
			w.t.Errorf("job %v is only at b: %s", id, formatRow(r))
		}
		sum[1] += r.Job.Hash()
	}

	if sum[0] != sum[1] {
		w.t.Errorf("digests %x and %x of equal rows", sum[0], sum[1])
	}
	for _, n := range []*node{w.a, w.b} {
		n.checkCounts()
	}
}

// checkCounts compares the counters with the rows.
func (n *node) checkCounts() {
	n.w.t.Helper()
	var want jobs.Counts
	for _, r := range n.rows() {
		Count(&want, r.Job)
	}
	if got := n.Counts(); got != want {
		n.errorf("Counts() = %+v, recounted %+v", got, want)
	}
}

// Count adds a job to the counters.
func Count(c *jobs.Counts, j jobs.Job) {
	switch j.Rank {
	case jobs.Open:
		c.Open++
	case jobs.Failed:
		c.Failed++
	case jobs.Cancelled:
		c.Cancelled++
	case jobs.Completed:
		c.Completed++
	}
	if j.Pulled {
		c.Pulled++
	}
	c.Remaining = c.Remaining.Add(j.Remaining())
}

// readResults reads the results after a cursor to the end.
func (n *node) readResults(after string, limit int) (ids []jobs.ID, cursor string, restarted bool) {
	n.w.t.Helper()
	for {
		page, err := n.Results(context.Background(), jobs.ResultsQuery{After: after, Limit: limit})
		n.must(err)
		for _, r := range page.Results {
			ids = append(ids, r.ID)
		}
		after, restarted = page.Cursor, restarted || page.Restarted
		if !page.More {
			return ids, after, restarted
		}
	}
}

func (n *node) expire() (dropped int) {
	n.w.t.Helper()
	for {
		d, err := n.Expire(context.Background())
		n.must(err)
		if dropped += d; d == 0 {
			return dropped
		}
	}
}
