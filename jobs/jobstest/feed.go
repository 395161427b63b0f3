package jobstest

import (
	"context"
	"slices"
	"time"

	"workmanager/jobs"
)

func lseqs(rows []jobs.Row) (n []jobs.LSeq) {
	for _, r := range rows {
		n = append(n, r.LSeq)
	}
	return n
}

func testFeedOrder(w *fixture) {
	created := w.a.enqueueOpen(5)
	w.a.record(created[1].ID, checkpoint(10))
	w.a.record(created[1].ID, checkpoint(20))
	w.a.record(created[0].ID, cancel)

	c, changed := w.b.pull(w.a, 100)
	want := []jobs.ID{created[2].ID, created[3].ID, created[4].ID, created[1].ID, created[0].ID}
	if got := idsOf(c.Rows); !slices.Equal(got, want) || !slices.IsSorted(lseqs(c.Rows)) {
		w.t.Errorf("the feed gives %v at %v, want %v", got, lseqs(c.Rows), want)
	}
	if len(changed) != 5 || c.More || w.b.Head() != 5 {
		w.t.Errorf("%d rows changed, head %d, want 5 and 5: a row is read once, whatever became of it: %+v", len(changed), w.b.Head(), c.Next)
	}

	for i, ch := range changed {
		if ch.Via != w.a.Boot() || ch.Copy || ch.LSeq == 0 || !ch.Job.Equal(c.Rows[i].Job) {
			w.t.Errorf("Receive() tells %+v of %+v", ch, c.Rows[i])
		}
	}
	if len(w.b.committed) != 5 {
		w.t.Errorf("OnCommit told %d rows, want 5", len(w.b.committed))
	}

	if c, changed := w.b.pull(w.a, 100); len(c.Rows) != 0 || len(changed) != 0 {
		w.t.Errorf("the feed gives %v again", c.Rows)
	}
	w.checkEqual()
}

func testFeedLimit(w *fixture) {
	w.a.enqueueOpen(23)

	var got []jobs.LSeq
	for i := 1; ; i++ {
		c, _ := w.b.pull(w.a, 5)
		got = append(got, lseqs(c.Rows)...)
		if i == 1 && !c.Reset || i > 1 && c.Reset {
			w.t.Errorf("chunk %d: reset %v", i, c.Reset)
		}
		if !c.More {
			break
		}
		if !w.b.Reading().Amnesia {
			w.t.Errorf("chunk %d: the reading is whole though there is more: %+v", i, w.b.Reading())
		}
	}

	if len(got) != 23 || !slices.IsSorted(got) || w.b.Reading().Amnesia {
		w.t.Errorf("rows %v, want 23 ascending; reading %+v", got, w.b.Reading())
	}

	w.a.enqueueOpen(7) // now limit a chunk by bytes, from an existing cursor
	q := jobs.FeedQuery{Cursor: w.b.Reading().Cursor, Me: w.b.Boot(), Rows: 1000, Bytes: 750}
	c, err := w.a.Feed(context.Background(), q)
	w.a.must(err)
	if len(c.Rows) != 3 || !c.More || c.Next.At != 26 || c.Next.SeenHead != 30 || c.HasRCov {
		w.t.Errorf("Feed() of 750 bytes = %+v, want 3 rows and more", c)
	}

	q.Bytes = 0
	if c, err := w.a.Feed(context.Background(), q); err != nil || len(c.Rows) != 1 {
		w.t.Errorf("Feed() of 0 bytes = %+v, %v, want one row: it must move on", c, err)
	}

	w.syncBoth()
	w.checkEqual()
}

// testCursorReachesHead tests that a reader that has read everything has its cursor at the head. Rows that arrived and
// changed nothing must not leave the head above the cursor forever.
func testCursorReachesHead(w *fixture) {
	created := w.a.enqueueCompleted(12)
	w.syncBoth()

	late := w.b.readChunk(w.a, 100)
	for _, j := range created {
		late.Rows = append(late.Rows, w.a.row(j.ID))
	}
	late.Rows[4].Job.Pulled = true // only this row changes anything
	late.Rows = append(late.Rows[:8:8], append([]jobs.Row{{Job: w.newJobs(1, 1)[0].Born("a", w.now, nil)}}, late.Rows[8:]...)...)

	before := w.b.ResultsHead()
	changed := w.b.applyChunk(late)
	rhead := w.b.ResultsHead()
	isRowsPosition := rhead == before+1 || slices.ContainsFunc(changed, func(c jobs.Changed) bool { return c.RSeq == rhead })
	if len(changed) != 2 || rhead <= before || !isRowsPosition {
		w.t.Errorf("%d rows changed, results head %d, was %d, want 2 and the position of the new result", len(changed), rhead, before)
	}

	late.From = w.b.Reading().Cursor
	if changed := w.b.applyChunk(late); len(changed) != 0 || w.b.ResultsHead() != rhead {
		w.t.Errorf("%d rows changed the second time, results head %d, want %d", len(changed), w.b.ResultsHead(), rhead)
	}

	w.a.pullAll(w.b, 100)
	if at := w.a.Reading().Cursor.At; at != w.b.Head() {
		w.t.Errorf("who has read all stands at %d, the head is %d", at, w.b.Head())
	}

	_, head, err := w.b.Promise(context.Background(), w.now)
	if w.b.must(err); head != w.a.Reading().Cursor.At {
		w.t.Errorf("Promise() gives head %d, who has read all stands at %d: no round of the floor would pass", head, w.a.Reading().Cursor.At)
	}
}

func testEchoSuppression(w *fixture) {
	created := w.a.enqueueOpen(3)
	w.b.pullAll(w.a, 100)
	if received := w.a.pullAll(w.b, 100); len(received) != 0 {
		w.t.Errorf("%d rows come back as they were sent", len(received))
	}

	// Both change one row: each has something that the other lacks.
	w.a.record(created[0].ID, checkpoint(10))
	w.b.record(created[0].ID, func(j jobs.Job, _ func() time.Time) (jobs.Job, bool) { j.Attempts = 5; return j, true })
	ca := w.a.readChunk(w.b, 100)
	cb := w.b.readChunk(w.a, 100)
	w.a.applyChunk(ca)
	w.b.applyChunk(cb)
	if via := w.b.committed[0].Via; via != (jobs.ID{}) {
		w.t.Errorf("a join that added something has via %v", via)
	}

	received := w.a.pullAll(w.b, 100)
	if len(received) != 1 || received[0].Job.Attempts != 5 || received[0].Job.Checkpoint.Done != 10 {
		w.t.Errorf("the join does not go back: %v", received)
	}
	w.syncBoth()
	w.checkEqual()

	// A change on this node of a row from the peer is sent to the peer.
	w.b.record(created[1].ID, cancel)
	if received := w.a.pullAll(w.b, 100); len(received) != 1 {
		w.t.Errorf("%d rows come, want the one that was cancelled", len(received))
	}
	w.checkEqual()
}

func testEchoSuppressionPerBoot(w *fixture) {
	w.a.enqueueOpen(4)
	w.b.pullAll(w.a, 100)
	w.a.pullAll(w.b, 100)
	w.a.replaceDisk(w.newDisk()) // the node loses all data but keeps its name
	w.a.setPeer(w.b)
	if received := w.a.pullAll(w.b, 3); len(received) != 4 {
		w.t.Errorf("%d rows come back to an empty disk, want 4", len(received))
	}
	w.syncBoth()
	w.checkEqual()
}

func testRestartResumes(w *fixture) {
	w.a.enqueueOpen(6)
	w.b.pullAll(w.a, 100)
	for range 3 {
		w.a.restart()
		w.b.restart()
		w.a.enqueueOpen(2)
		c, _ := w.b.pull(w.a, 100)
		if c.Reset || len(c.Rows) != 2 || w.b.Reading().Amnesia {
			w.t.Errorf("after a restart: %+v, want two rows", c)
		}
	}
	if n := len(w.a.Chain()); n != 4 {
		w.t.Errorf("%d boots in the chain, want 4", n)
	}
	w.checkEqual()
}

func testLostDisk(w *fixture) {
	w.a.enqueueOpen(6)
	w.b.enqueueOpen(2)
	w.syncBoth()

	before := w.a.ID()
	w.a.replaceDisk(w.newDisk())
	w.a.setPeer(w.b)
	if w.a.ID() == before || !w.a.Reading().Amnesia {
		w.t.Errorf("an empty disk has the ID of the old one, or knows all: %+v", w.a.Reading())
	}

	fresh := w.a.enqueueOpen(9) // the lseqs that b has already read now belong to other rows
	c, _ := w.b.pull(w.a, 100)
	if !c.Reset || len(c.Rows) != 9 {
		w.t.Errorf("after the disk was lost: %+v, want a reset and 9 rows", c)
	}
	if !w.b.has(fresh[0].ID) {
		w.t.Error("a new row under an old number is not read")
	}

	w.syncBoth()
	w.checkEqual()
	if got := len(w.a.rows()); got != 17 {
		w.t.Errorf("%d rows, want 17", got)
	}
}

func testPeerRestoresBackup(w *fixture) {
	w.a.enqueueOpen(6)
	w.syncBoth()
	backup := w.a.disk.Copy()
	w.a.enqueueOpen(3)
	w.b.pullAll(w.a, 100)

	w.a.replaceDisk(backup)
	fresh := w.a.enqueueOpen(3)
	c, _ := w.b.pull(w.a, 100)
	if !c.Reset || !w.b.has(fresh[0].ID) || !w.b.has(fresh[2].ID) {
		w.t.Errorf("after an older copy was put back: %+v, want a reset and the new rows", c)
	}

	w.syncBoth()
	w.checkEqual()
	if got := len(w.b.rows()); got != 12 {
		w.t.Errorf("%d rows, want 12", got)
	}
}

// testRestoreMovesRowBelowCursor shows why a cursor's validity depends on Cursor.SeenHead rather than Cursor.At. Row x
// changes before b has read it, so it moves up in a's feed and b's cursor passes its old lseq. Restoring a backup then puts
// x back below the cursor, where b would never read it without a reset.
func testRestoreMovesRowBelowCursor(w *fixture) {
	x := w.a.enqueueOpen(1)[0]
	w.a.enqueueOpen(3)
	backup := w.a.disk.Copy() // x has lseq 1
	w.a.enqueueOpen(3)
	w.a.record(x.ID, checkpoint(3)) // x has lseq 8

	c := w.b.readChunk(w.a, 100)
	w.b.applyChunk(jobs.Chunk{Peer: "a", From: c.From, Boot: c.Boot, Reset: true, Next: jobs.Cursor{Boot: c.Boot, At: 0, SeenHead: 8}}) // start like a reader that does no backfill
	if c, _ := w.b.pull(w.a, 3); c.Next.At != 4 || w.b.has(x.ID) {
		w.t.Fatalf("b stands at %+v and has x: %v", c.Next, w.b.has(x.ID))
	}

	w.a.replaceDisk(backup)
	w.syncBoth()
	if !w.b.has(x.ID) {
		w.t.Error("the row that went back below the cursor is never read")
	}
	w.checkEqual()
}

func testReaderRestoresBackup(w *fixture) {
	w.a.enqueueOpen(4)
	w.syncBoth()
	backup := w.b.disk.Copy()
	w.a.enqueueOpen(4)
	w.b.enqueueOpen(1)
	w.syncBoth()
	w.b.replaceDisk(backup)
	if got := len(w.b.rows()); got != 4 {
		w.t.Errorf("%d rows in the copy, want 4", got)
	}
	w.syncBoth()
	w.checkEqual()
	if got := len(w.b.rows()); got != 9 {
		w.t.Errorf("%d rows, want 9", got)
	}
}

func testBackfillOrder(w *fixture) {
	old := w.a.enqueueOpen(10)
	if c, _ := w.b.pull(w.a, 4); !c.Reset || len(c.Rows) != 4 || c.Next.At != 10 || c.Next.BackAt != 4 || c.Next.BackTo != 10 || !c.More || c.HasRCov {
		w.t.Fatalf("first chunk: %+v, want old rows to 4", c)
	}

	fresh := w.a.enqueueOpen(2)
	w.a.record(old[6].ID, cancel) // its lseq moves from 7 to 13
	c, _ := w.b.pull(w.a, 4)
	if got, want := idsOf(c.Rows), []jobs.ID{fresh[0].ID, fresh[1].ID, old[6].ID, old[4].ID}; !slices.Equal(got, want) {
		w.t.Errorf("second chunk: %v, want what is new, then one old row: %v", got, want)
	}

	cur := w.b.Reading().Cursor
	for l, want := range map[jobs.LSeq]bool{1: true, 4: true, 5: true, 6: false, 10: false, 11: true, 13: true, 14: false} {
		if cur.Covers(l) != want {
			w.t.Errorf("%+v covers %d: %v, want %v", cur, l, !want, want)
		}
	}
	if !w.b.Reading().Amnesia {
		w.t.Error("the reading is whole in the middle of a refill")
	}

	c, _ = w.b.pull(w.a, 4)
	if !slices.Equal(lseqs(c.Rows), []jobs.LSeq{6, 8, 9, 10}) {
		w.t.Errorf("third chunk: %v, want 6, 8, 9, 10", lseqs(c.Rows))
	}

	w.syncBoth()
	if r := w.b.Reading(); r.Amnesia || r.Cursor.BackAt != 0 || r.Cursor.BackTo != 0 {
		w.t.Errorf("after the refill: %+v", r)
	}
	w.checkEqual()
}

func testResetDuringBackfill(w *fixture) {
	w.a.enqueueOpen(12)
	backup := w.a.disk.Copy()
	w.a.enqueueOpen(3)
	w.b.pull(w.a, 4)
	w.b.pull(w.a, 4)

	w.a.replaceDisk(backup) // during the backfill
	w.a.enqueueOpen(4)
	c, _ := w.b.pull(w.a, 3)
	if !c.Reset || c.Next.BackAt != 3 {
		w.t.Errorf("chunk after the second reset: %+v, want the bottom", c)
	}
	w.syncBoth()
	w.checkEqual()

	// The backfill must start again from the lowest lseq, because after a disk loss the low lseqs belong to different rows.
	w.a.replaceDisk(w.newDisk())
	w.a.setPeer(w.b)
	w.a.enqueueOpen(9)
	w.b.pull(w.a, 5)

	w.a.replaceDisk(w.newDisk())
	fresh := w.a.enqueueOpen(9)
	for w.b.Reading().Amnesia || w.b.Reading().Cursor.Boot != w.a.Boot() {
		w.b.pull(w.a, 2)
	}

	for _, j := range fresh {
		if !w.b.has(j.ID) {
			w.t.Errorf("row %v of the second empty disk was not read", j.ID)
		}
	}
}

func testLateChunk(w *fixture) {
	w.a.enqueueOpen(3)
	first := w.b.readChunk(w.a, 2)
	w.b.applyChunk(first)
	second := w.b.readChunk(w.a, 2)
	w.b.applyChunk(second)

	want := w.b.Reading()
	head := w.b.Head()
	if changed := w.b.applyChunk(first); len(changed) != 0 || w.b.Reading() != want || w.b.Head() != head {
		w.t.Errorf("a late chunk changed %v, the reading is %+v, was %+v", changed, w.b.Reading(), want)
	}

	// New rows in a late chunk are still applied.
	late := w.b.readChunk(w.a, 9)
	w.a.enqueueOpen(1)
	now := w.b.readChunk(w.a, 9)
	late.Rows = append(late.Rows, now.Rows...)
	w.b.applyChunk(jobs.Chunk{Peer: "a", From: now.From, Boot: now.Boot, Next: now.From.Advance(now.Boot, now.Next.SeenHead, now.From.At, 0), Rows: nil})
	if changed := w.b.applyChunk(late); len(changed) != 1 {
		w.t.Errorf("a late chunk with a new row changed %v", changed)
	}

	w.syncBoth()
	w.checkEqual()
}

func testChunkFromWrongNode(w *fixture) {
	w.a.enqueueOpen(3)
	c := w.b.readChunk(w.a, 2)
	c.Peer = "c"
	was, head := w.b.Reading(), w.b.Head()
	if _, err := w.b.Receive(context.Background(), c); err == nil || w.b.Reading() != was || w.b.Head() != head {
		w.t.Errorf("a chunk of another node: %v, reading %+v, head %d", err, w.b.Reading(), w.b.Head())
	}
}

func testPeerChange(w *fixture) {
	ctx := context.Background()
	w.a.enqueueOpen(3)
	w.b.must(w.b.SetPeer(ctx, "a", "10.0.0.1:80", "10.0.0.1:81"))
	w.syncBoth()

	had := w.b.Reading()
	if had.API != "10.0.0.1:80" || had.Gossip != "10.0.0.1:81" || had.Cursor.At != 3 {
		w.t.Errorf("Reading() = %+v", had)
	}

	w.b.must(w.b.SetPeer(ctx, "a", "", "10.0.0.2:81")) // the cursor stays
	if had.Gossip = "10.0.0.2:81"; w.b.Reading() != had {
		w.t.Errorf("Reading() = %+v, want %+v", w.b.Reading(), had)
	}

	for _, name := range []string{"c", "0"} { // one name sorts after the old peer's, and one before
		want := jobs.Reading{Peer: name, Amnesia: true, API: "10.0.0.3:80"}
		w.b.must(w.b.SetPeer(ctx, name, "10.0.0.3:80", ""))
		if got := w.b.Reading(); got != want {
			w.t.Errorf("Reading() of another peer = %+v, want %+v", got, want)
		}
		w.b.restart()
		if got := w.b.Reading(); got != want {
			w.t.Errorf("Reading() of another peer after a restart = %+v, want %+v", got, want)
		}
	}
}

func testCursorSurvivesRestart(w *fixture) {
	w.a.enqueueOpen(10)
	for range 4 {
		w.b.pull(w.a, 3)
		was := w.b.Reading()
		w.b.restart()
		if got := w.b.Reading(); got != was {
			w.t.Errorf("Reading() after a restart = %+v, was %+v", got, was)
		}
	}

	// A cursor that advanced without rows may fall back a little after a restart, but stays valid.
	w.b.enqueueOpen(1)
	w.a.pullAll(w.b, 10)
	w.b.pull(w.a, 3) // the cursor advances past the row that came from b, which a does not send back
	was := w.b.Reading()
	w.b.restart()
	if got := w.b.Reading(); got.Cursor.At > was.Cursor.At || got.Amnesia || got.Peer != "a" {
		w.t.Errorf("Reading() after a restart = %+v, was %+v", got, was)
	}

	w.now = w.now.Add(2 * time.Second)
	w.b.pull(w.a, 3)
	was = w.b.Reading()
	w.b.restart()
	if got := w.b.Reading(); got != was {
		w.t.Errorf("Reading() after a quiet second and a restart = %+v, was %+v", got, was)
	}

	w.syncBoth()
	w.checkEqual()
}
