package jobstest

import (
	"context"
	"slices"

	"workmanager/jobs"
)

func testGossipCopies(w *fixture) {
	ctx := context.Background()
	w.a.enqueueOpen(2)
	w.b.pullAll(w.a, 10)
	created := w.a.enqueueOpen(2)
	rows := []jobs.Row{w.a.row(created[0].ID), w.a.row(created[1].ID)}

	was := w.b.Reading()
	changed, ignored, err := w.b.ReceiveCopies(ctx, w.a.Boot(), rows)
	if w.b.must(err); len(changed) != 2 || ignored != 0 || w.b.Reading() != was {
		w.t.Errorf("ReceiveCopies() = %v, %d, reading %+v, was %+v", changed, ignored, w.b.Reading(), was)
	}
	for _, c := range slices.Concat(changed, w.b.committed) {
		if !c.Copy || c.Via != w.a.Boot() {
			w.t.Errorf("a copy is told as %+v", c)
		}
	}

	changed, ignored, err = w.b.ReceiveCopies(ctx, w.a.Boot(), rows)
	if w.b.must(err); len(changed) != 0 || ignored != 0 {
		w.t.Errorf("ReceiveCopies() of what is here = %v, %d", changed, ignored)
	}

	head := w.b.Head()
	c, changed := w.b.pull(w.a, 10)
	if len(c.Rows) != 2 || len(changed) != 0 || w.b.Head() != head || !w.b.Reading().Cursor.Covers(rows[1].LSeq) {
		w.t.Errorf("after the copies the feed gave %d rows and changed %d, cursor %+v", len(c.Rows), len(changed), w.b.Reading().Cursor)
	}

	w.a.record(created[0].ID, complete(jobs.Value{4}))
	changed, _, err = w.b.ReceiveCopies(ctx, w.a.Boot(), []jobs.Row{w.a.row(created[0].ID)})
	if w.b.must(err); len(changed) != 1 || !changed[0].Copy || w.b.ResultsHead() != 1 {
		w.t.Errorf("a copy of a result: %v, results head %d", changed, w.b.ResultsHead())
	}

	if received := w.a.pullAll(w.b, 10); len(received) != 0 {
		w.t.Errorf("copies come back: %v", received)
	}
	w.syncBoth()
	w.checkEqual()
}

func testGossipCopiesFromOtherBoot(w *fixture) {
	ctx := context.Background()
	created := w.a.enqueueOpen(2)
	row := w.a.row(created[0].ID)
	changed, ignored, err := w.b.ReceiveCopies(ctx, w.a.Boot(), []jobs.Row{row}) // before b has read anything
	if w.b.must(err); len(changed) != 0 || ignored != 1 || w.b.has(row.Job.ID) {
		w.t.Errorf("a copy of a boot that is not read: %v, %d", changed, ignored)
	}

	w.b.pull(w.a, 1)
	boot := w.a.Boot()
	w.a.restart()
	w.a.record(created[1].ID, cancel)
	changed, ignored, err = w.b.ReceiveCopies(ctx, w.a.Boot(), []jobs.Row{w.a.row(created[1].ID)})
	if w.b.must(err); len(changed) != 0 || ignored != 1 {
		w.t.Errorf("a copy of the next boot: %v, %d", changed, ignored)
	}

	w.b.pull(w.a, 1)
	_, ignored, err = w.b.ReceiveCopies(ctx, boot, []jobs.Row{row})
	if w.b.must(err); ignored != 1 {
		w.t.Error("a copy of the boot before was taken")
	}

	w.syncBoth()
	w.checkEqual()
}

func testTakeOver(w *fixture) {
	ctx := context.Background()
	created := w.a.enqueueOpen(3)
	ended := w.a.record(created[2].ID, cancel)
	w.syncBoth()

	taken, err := w.b.TakeOverJobs(ctx, []jobs.ID{created[0].ID, ended.ID, {9}, created[0].ID}, "a")
	if w.b.must(err); len(taken) != 1 || taken[0].ID != created[0].ID || taken[0].Home != "b" || taken[0].OwnEpoch != 1 || taken[0].Origin != "a" {
		w.t.Fatalf("TakeOverJobs() = %+v, want only the open one", taken)
	}
	if r := w.b.row(created[0].ID); !r.Job.Equal(taken[0]) {
		w.t.Errorf("the row is %+v, TakeOverJobs() said %+v", r, taken[0])
	}

	if received := w.a.pullAll(w.b, 10); len(received) != 1 || w.a.row(created[0].ID).Job.Home != "b" {
		w.t.Errorf("%v went to the old home", received)
	}
	w.checkEqual()

	back, err := w.a.TakeOverJobs(ctx, []jobs.ID{created[0].ID, created[1].ID}, "b")
	if w.a.must(err); len(back) != 1 || back[0].OwnEpoch != 2 || back[0].Home != "a" {
		w.t.Errorf("TakeOverJobs() back = %+v", back)
	}
	if none, err := w.a.TakeOverJobs(ctx, []jobs.ID{created[1].ID}, "nobody"); err != nil || len(none) != 0 {
		w.t.Errorf("TakeOverJobs() of nobody's = %v, %v", none, err)
	}

	w.syncBoth()
	w.checkEqual()
}

func testGiveAway(w *fixture) {
	ctx := context.Background()
	created := w.a.enqueueOpen(3)
	ended := w.a.record(created[2].ID, cancel)
	theirs := w.b.enqueueOpen(1)[0]
	w.syncBoth()

	moved, err := w.a.GiveAway(ctx, []jobs.ID{created[1].ID, ended.ID, theirs.ID, {9}, created[1].ID}, "b")
	if w.a.must(err); !slices.Equal(moved, []jobs.ID{created[1].ID}) {
		w.t.Errorf("GiveAway() = %v, want only the open one of this home", moved)
	}
	if j := w.a.row(created[1].ID).Job; j.Home != "b" || j.OwnEpoch != 1 {
		w.t.Errorf("the row is %+v", j)
	}

	moved, err = w.a.GiveAway(ctx, []jobs.ID{theirs.ID, created[1].ID, ended.ID}, "c")
	if w.a.must(err); len(moved) != 0 {
		w.t.Errorf("GiveAway() = %v of rows that are not this home's to give", moved)
	}

	w.syncBoth()
	if j := w.b.row(created[1].ID).Job; j.Home != "b" || j.OwnEpoch != 1 {
		w.t.Errorf("the row at its new home is %+v", j)
	}
	w.checkEqual()
}

// testHigherEpochWins tests both nodes moving one row during a partition: the move with the higher
// Job.OwnEpoch wins, and the home's name breaks a tie.
func testHigherEpochWins(w *fixture) {
	ctx := context.Background()
	created := w.a.enqueueOpen(2)
	w.syncBoth()

	for range 2 {
		_, err := w.a.GiveAway(ctx, []jobs.ID{created[0].ID}, "b")
		w.a.must(err)
		_, err = w.a.TakeOverJobs(ctx, []jobs.ID{created[0].ID}, "b")
		w.a.must(err)
	}
	_, err := w.b.TakeOverJobs(ctx, []jobs.ID{created[0].ID, created[1].ID}, "a")
	w.b.must(err)

	w.syncBoth()
	if j := w.b.row(created[0].ID).Job; j.Home != "a" || j.OwnEpoch != 4 {
		w.t.Errorf("the row is %+v, want home a by epoch 4", j)
	}
	if j := w.a.row(created[1].ID).Job; j.Home != "b" || j.OwnEpoch != 1 {
		w.t.Errorf("the row is %+v, want home b by epoch 1", j)
	}
	w.checkEqual()
}
