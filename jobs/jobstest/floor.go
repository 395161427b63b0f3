package jobstest

import (
	"context"
	"strings"
	"time"

	"workmanager/jobs"
)

// testFloorAppliedBeforeRows tests that a chunk's floor is applied before its rows, so that an open row below the floor
// is marked as failed on arrival, and the failed version is sent back to the peer.
func testFloorAppliedBeforeRows(w *fixture) {
	job := w.a.enqueueOpen(1)[0]
	floor := w.now.Add(time.Hour)

	c := w.b.readChunk(w.a, 10)
	c.Floor = floor
	changed := w.b.applyChunk(c)
	if f, _ := w.b.Floor(); !f.Equal(floor) {
		w.t.Errorf("the floor is %v, want %v", f, floor)
	}
	if len(changed) != 1 || changed[0].Job.Rank != jobs.Failed || changed[0].Job.Key().Before(floor) || changed[0].Via != (jobs.ID{}) {
		w.t.Errorf("an open row below the floor came in as %+v, want it failed above the floor and to go back", changed)
	}

	if received := w.a.pullAll(w.b, 10); len(received) != 1 || received[0].Job.ID != job.ID {
		w.t.Errorf("%v goes back, want the failed row", received)
	}
	w.syncBoth()
	w.checkEqual()

	c = w.b.readChunk(w.a, 10) // the floor never decreases
	c.Floor = floor.Add(-time.Minute)
	w.b.applyChunk(c)
	if f, _ := w.b.Floor(); !f.Equal(floor) {
		w.t.Errorf("the floor fell to %v", f)
	}
}

// testObsoleteRows tests a node restored from a backup, whose open rows include one that the peer has since ended and deleted.
// The node must mark that row as failed, but only once it has read the peer's feed to the end.
func testObsoleteRows(w *fixture) {
	ctx := context.Background()
	gone, open := w.b.enqueueOpen(1)[0], w.b.enqueueOpen(3)
	w.syncBoth()
	backup := w.a.disk.Copy()
	w.b.record(gone.ID, cancel)
	w.now = w.now.Add(time.Hour)
	w.b.must(w.b.Raise(ctx, w.now))
	w.b.expire()
	w.a.replaceDisk(backup)
	w.now = w.now.Add(time.Hour)
	open = append(open, w.a.enqueueOpen(1)...)

	w.a.pull(w.b, 1)
	w.a.restart()
	if !w.a.HasObsoleteRows() || w.a.row(gone.ID).Job.Ended() {
		w.t.Errorf("before the end of the feed: obsolete rows %v, the row is %+v", w.a.HasObsoleteRows(), w.a.row(gone.ID))
	}
	w.a.pullAll(w.b, 1)
	if j := w.a.row(gone.ID).Job; w.a.HasObsoleteRows() || !strings.HasPrefix(j.Err, jobs.ObsoleteReason) || j.Key().Before(w.now) {
		w.t.Errorf("at the end of the feed: obsolete rows %v, the job is %+v", w.a.HasObsoleteRows(), j)
	}
	w.syncBoth()
	w.checkEqual()
	for _, j := range open {
		if r := w.b.row(j.ID); r.Job.Ended() {
			w.t.Errorf("an open job has ended: %+v", r)
		}
	}
}

func testFloorExtendsOpenRows(w *fixture) {
	old := w.a.enqueueOpen(3)
	w.now = w.now.Add(time.Hour)
	floor := w.now
	w.now = w.now.Add(time.Minute)
	young := w.a.enqueueOpen(2)
	gone := w.a.record(old[2].ID, cancel)
	w.syncBoth()

	head := w.b.Head()
	w.b.must(w.b.Raise(context.Background(), floor))
	if w.b.Head() != head+2 {
		w.t.Errorf("head %d, was %d, want the two old open rows to move", w.b.Head(), head)
	}
	for _, j := range old[:2] {
		if r := w.b.row(j.ID); !r.Job.GCAfter.Equal(floor) || r.LSeq <= head {
			w.t.Errorf("an open row below the floor stays as %+v", r)
		}
	}

	if r := w.b.row(young[0].ID); !r.Job.Equal(young[0]) {
		w.t.Errorf("a row above the floor is %+v, was %+v", r, young[0])
	}
	if n := w.b.expire(); n != 0 || !w.b.has(gone.ID) {
		w.t.Errorf("%d rows were dropped that ended above the floor", n)
	}

	w.b.must(w.b.Raise(context.Background(), floor)) // repeated: no effect
	if w.b.Head() != head+2 {
		w.t.Error("raising to the same floor changed rows")
	}

	w.syncBoth()
	if f, _ := w.a.Floor(); !f.Equal(floor) {
		w.t.Errorf("a has not learnt the floor with the rows: %v", f)
	}
	w.checkEqual()
}

func testFloorSurvivesRestart(w *fixture) {
	ctx := context.Background()
	up := w.now.Add(-time.Hour)
	p, head, err := w.a.Promise(ctx, up)
	if w.a.must(err); !p.Equal(up) || head != w.a.Head() {
		w.t.Errorf("Promise() = %v, %d, want %v", p, head, up)
	}
	w.a.must(w.a.Raise(ctx, up.Add(-time.Hour)))
	w.a.restart()
	if f, p := w.a.Floor(); !f.Equal(up.Add(-time.Hour)) || !p.Equal(up) {
		w.t.Errorf("Floor() after a restart = %v, %v", f, p)
	}
}

func testUnknownRowBelowFloor(w *fixture) {
	gone := w.a.enqueueCompleted(3)
	w.now = w.now.Add(time.Hour)
	kept := w.a.enqueueCompleted(1)
	floor := w.now.Add(-time.Minute)

	c := w.b.readChunk(w.a, 10)
	c.Floor = floor
	changed := w.b.applyChunk(c)
	if len(changed) != 1 || changed[0].Job.ID != kept[0].ID || w.b.Head() != 1 {
		w.t.Errorf("%v came in, head %d, want only the one above the floor", changed, w.b.Head())
	}
	for _, j := range gone {
		if w.b.has(j.ID) {
			w.t.Errorf("job %v is back below the floor", j.ID)
		}
	}

	w.syncBoth()
	w.a.expire()
	w.checkEqual()
}

// testKnownRowBelowFloor tests that an ended version is merged into a known row, however old the row is.
func testKnownRowBelowFloor(w *fixture) {
	open := w.a.enqueueOpen(1)[0]
	w.syncBoth()
	ended := w.a.record(open.ID, cancel)

	c := w.b.readChunk(w.a, 10)
	c.Floor = w.now.Add(time.Hour)
	if w.b.applyChunk(c); w.b.row(open.ID).Job.Rank != ended.Rank {
		w.t.Errorf("the row is %+v, want its end", w.b.row(open.ID))
	}

	// Now a row that has ended on this node too, and is not dropped yet.
	w.now = w.now.Add(3 * time.Hour)
	other := w.a.enqueueCompleted(1)[0]
	w.syncBoth()
	w.b.restart()
	w.a.record(other.ID, markPulled)

	c = w.b.readChunk(w.a, 10)
	c.Floor = other.Key().Add(time.Hour)
	if changed := w.b.applyChunk(c); len(changed) != 1 || !w.b.row(other.ID).Job.Pulled {
		w.t.Errorf("%v changed, the row is %+v, want it joined", changed, w.b.row(other.ID))
	}

	w.syncBoth()
	w.checkEqual()
	w.a.expire()
	w.b.expire()
	w.checkEqual()
}

// testPromise tests a node's promise to create no rows before a given time, which lets the floor rise to that time.
func testPromise(w *fixture) {
	ctx := context.Background()
	far := w.now.Add(time.Hour)
	p, _, err := w.a.Promise(ctx, far)
	if w.a.must(err); !p.Equal(far) {
		w.t.Errorf("Promise() without an open job = %v, want %v", p, far)
	}

	job := w.a.enqueueOpen(1)[0]
	if job.CreatedAt.Before(far) {
		w.t.Errorf("a job is made at %v, below the promise %v", job.CreatedAt, far)
	}
	if ended := w.a.record(job.ID, cancel); ended.GCAfter.Before(far) {
		w.t.Errorf("a job ended with retention from %v, below the promise %v", ended.GCAfter, far)
	}

	open := w.a.enqueueOpen(2)
	w.a.restart() // the promise (to create no rows before a time) survives a restart
	if j := w.a.enqueueOpen(1)[0]; j.CreatedAt.Before(far) {
		w.t.Errorf("after a restart a job is made at %v, below the promise %v", j.CreatedAt, far)
	}

	later := far.Add(2 * time.Hour)
	p, _, err = w.a.Promise(ctx, later)
	if w.a.must(err); !p.Equal(open[0].CreatedAt) {
		w.t.Errorf("Promise() = %v, want the oldest open job's %v", p, open[0].CreatedAt)
	}
	if _, got := w.a.Floor(); !got.Equal(open[0].CreatedAt) {
		w.t.Errorf("the promise is %v, want %v", got, open[0].CreatedAt)
	}

	p, _, err = w.a.Promise(ctx, w.now.Add(-time.Hour)) // the promised time never decreases
	if w.a.must(err); !p.Equal(w.now.Add(-time.Hour)) {
		w.t.Errorf("Promise() of the past = %v", p)
	}
	if _, got := w.a.Floor(); !got.Equal(open[0].CreatedAt) {
		w.t.Errorf("the promise fell to %v", got)
	}

	// The peer's open rows count too.
	w.syncBoth()
	p, _, err = w.b.Promise(ctx, later)
	if w.b.must(err); !p.Equal(open[0].CreatedAt) {
		w.t.Errorf("Promise() of the other node = %v, want %v", p, open[0].CreatedAt)
	}

	w.a.must(w.a.Raise(ctx, far.Add(3*time.Hour))) // a floor above the promise acts as a promise too
	if j := w.a.enqueueOpen(1)[0]; j.CreatedAt.Before(far.Add(3 * time.Hour)) {
		w.t.Errorf("a job is made at %v, below the floor", j.CreatedAt)
	}
}

// testRefresh tests that Refresh restarts the retention period of this node's old open jobs, which would otherwise
// keep the floor from rising.
func testRefresh(w *fixture) {
	ctx := context.Background()
	mine := w.a.enqueueOpen(3)
	urgent := w.newJobs(2, 50)
	urgent[0].Priority, urgent[1].Priority = 9, 4
	mine = append(mine, w.a.enqueue(urgent...)...)
	theirs := w.b.enqueueOpen(1)[0]
	w.syncBoth()
	w.now = w.now.Add(time.Hour)
	young := w.a.enqueueOpen(1)[0]

	n, err := w.a.Refresh(ctx, w.now.Add(-time.Minute), 2)
	if w.a.must(err); n != 2 {
		w.t.Errorf("Refresh() = %d, want 2, the limit", n)
	}
	n, err = w.a.Refresh(ctx, w.now.Add(-time.Minute), 100)
	if w.a.must(err); n != 3 {
		w.t.Errorf("Refresh() = %d, want the 3 others", n)
	}
	n, err = w.a.Refresh(ctx, w.now.Add(-time.Minute), 100)
	if w.a.must(err); n != 0 {
		w.t.Errorf("Refresh() = %d, want 0: all are young", n)
	}

	for _, j := range mine {
		if got := w.a.row(j.ID).Job; got.GCAfter.Before(w.now) {
			w.t.Errorf("job %+v was not refreshed", got)
		}
	}
	if got := w.a.row(theirs.ID).Job; !got.Equal(theirs) {
		w.t.Errorf("a job of the other home is %+v, was %+v", got, theirs)
	}
	if got := w.a.row(young.ID).Job; !got.Equal(young) {
		w.t.Errorf("a young job is %+v, was %+v", got, young)
	}

	p, _, err := w.a.Promise(ctx, w.now)
	if w.a.must(err); !p.Equal(theirs.CreatedAt) {
		w.t.Errorf("Promise() = %v, want %v, of the one that is not ours", p, theirs.CreatedAt)
	}

	w.b.record(theirs.ID, cancel)
	w.syncBoth()
	p, _, err = w.a.Promise(ctx, w.now)
	if w.a.must(err); !p.Equal(w.now) {
		w.t.Errorf("Promise() = %v, want %v", p, w.now)
	}

	w.a.record(young.ID, cancel)
	oldest := w.now.Add(time.Hour)
	for _, r := range w.a.rows() {
		if !r.Job.Ended() && r.Job.Key().Before(oldest) {
			oldest = r.Job.Key()
		}
	}

	p, _, err = w.a.Promise(ctx, w.now.Add(time.Hour))
	if w.a.must(err); !p.Equal(oldest) {
		w.t.Errorf("Promise() = %v, want %v, of the first that was refreshed", p, oldest)
	}

	w.syncBoth()
	w.checkEqual()
}

func testExpiredNumbersNotReused(w *fixture) {
	w.a.enqueueCompleted(4)
	open := w.a.enqueueOpen(1)[0]
	w.a.record(open.ID, checkpoint(3))
	last := w.a.enqueueCompleted(1)[0]
	w.syncBoth()

	head, rhead := w.a.Head(), w.a.ResultsHead()
	w.now = w.now.Add(time.Hour)
	w.a.must(w.a.Raise(context.Background(), w.now))
	if n := w.a.expire(); n != 5 || w.a.has(last.ID) || !w.a.has(open.ID) {
		w.t.Errorf("%d dropped, want 5, and not the open one", n)
	}
	w.a.checkCounts()

	w.a.restart()
	if w.a.Head() < head || w.a.ResultsHead() != rhead {
		w.t.Errorf("heads %d and %d after what had them was dropped, were %d and %d", w.a.Head(), w.a.ResultsHead(), head, rhead)
	}
	if c, _ := w.b.pull(w.a, 10); c.Reset {
		w.t.Errorf("retention led to a reset: %+v", c)
	}

	w.b.expire()
	w.a.enqueueCompleted(1)
	if w.a.ResultsHead() != rhead+1 {
		w.t.Errorf("results head %d, want %d", w.a.ResultsHead(), rhead+1)
	}
	w.syncBoth()
	w.checkEqual()

	// Repeat with retention dropping every row.
	w.a.record(open.ID, cancel)
	w.syncBoth()
	head = w.a.Head()
	w.now = w.now.Add(time.Hour)
	w.a.must(w.a.Raise(context.Background(), w.now))
	w.a.expire()
	if got := len(w.a.rows()); got != 0 || w.a.Head() != head {
		w.t.Errorf("%d rows are left, head %d, was %d", got, w.a.Head(), head)
	}

	w.a.restart()
	if w.a.Head() != head {
		w.t.Errorf("head %d of an empty store after a restart, was %d", w.a.Head(), head)
	}
	if c, _ := w.b.pull(w.a, 10); c.Reset {
		w.t.Errorf("retention of all led to a reset: %+v", c)
	}

	w.b.expire()
	w.syncBoth()
	w.checkEqual()
}

func testGossipCopiesBelowFloor(w *fixture) {
	ctx := context.Background()
	created := w.a.enqueueOpen(3)
	rows := []jobs.Row{w.a.row(created[0].ID), w.a.row(created[1].ID)}
	rows[1].Job, _ = rows[1].Job.Cancel(w.now)

	w.b.setPeer(w.a)
	c := w.b.readChunk(w.a, 10)
	c.Rows = nil
	w.b.applyChunk(c) // b has a cursor in a's feed, but none of the rows

	_, _, err := w.b.Promise(ctx, w.now.Add(time.Minute))
	w.b.must(err)
	changed, ignored, err := w.b.ReceiveCopies(ctx, w.a.Boot(), rows)
	if w.b.must(err); len(changed) != 0 || ignored != 2 || len(w.b.rows()) != 0 {
		w.t.Errorf("copies below the promise: %v, %d ignored, want all", changed, ignored)
	}

	w.b.must(w.b.Raise(ctx, w.now.Add(time.Hour)))
	changed, ignored, err = w.b.ReceiveCopies(ctx, w.a.Boot(), rows)
	if w.b.must(err); len(changed) != 0 || ignored != 2 || len(w.b.rows()) != 0 {
		w.t.Errorf("copies below the floor: %v, %d ignored, want all: one may be of a job that was dropped", changed, ignored)
	}
}
