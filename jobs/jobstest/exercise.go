package jobstest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
)

// Exercise checks that a store implementation keeps the guarantees of replication. newDisk returns an empty disk.
func Exercise(t *testing.T, seeds int, newDisk func(t testing.TB) Disk) {
	for _, c := range []struct {
		name string
		run  func(w *fixture)
	}{
		{"feed_gives_each_row_once_at_its_latest", testFeedOrder},
		{"feed_goes_on_behind_the_limit", testFeedLimit},
		{"head_is_a_row's", testCursorReachesHead},
		{"echo_stays_away_and_joins_go_back", testEchoSuppression},
		{"echo_is_by_boot", testEchoSuppressionPerBoot},
		{"restart_needs_no_reset", testRestartResumes},
		{"lost_disk_resets", testLostDisk},
		{"older_copy_resets", testPeerRestoresBackup},
		{"row_that_an_older_copy_put_back_is_seen", testRestoreMovesRowBelowCursor},
		{"own_older_copy_reads_again", testReaderRestoresBackup},
		{"refill_reads_the_new_before_the_old", testBackfillOrder},
		{"second_reset_refills_from_the_bottom", testResetDuringBackfill},
		{"late_chunk_moves_no_cursor", testLateChunk},
		{"chunk_of_another_node_is_refused", testChunkFromWrongNode},
		{"another_peer_is_read_from_the_start", testPeerChange},
		{"cursor_survives_a_restart", testCursorSurvivesRestart},
		{"floor_is_learnt_before_the_rows", testFloorAppliedBeforeRows},
		{"obsolete_rows_fail_at_the_end_of_the_feed", testObsoleteRows},
		{"floor_raises_open_rows", testFloorExtendsOpenRows},
		{"floor_and_promise_survive_a_restart", testFloorSurvivesRestart},
		{"ended_unknown_row_below_the_floor_is_ignored", testUnknownRowBelowFloor},
		{"ended_known_row_below_the_floor_is_joined", testKnownRowBelowFloor},
		{"promise_lifts_what_is_made", testPromise},
		{"refresh_frees_the_floor", testRefresh},
		{"expired_numbers_are_not_given_again", testExpiredNumbersNotReused},
		{"copy_moves_no_cursor", testGossipCopies},
		{"copy_of_another_boot_is_ignored", testGossipCopiesFromOtherBoot},
		{"copy_below_the_floor_is_ignored", testGossipCopiesBelowFloor},
		{"take_over_raises_the_epoch", testTakeOver},
		{"give_away_moves_open_rows_of_this_home", testGiveAway},
		{"later_home_wins", testHigherEpochWins},
		{"results_go_on_at_the_other_node", testResultsCursorAcrossNodes},
		{"results_do_not_skip_a_row_that_moved", testMovedResultNotSkipped},
		{"results_of_a_lost_disk_restart", testResultsCursorAfterRestore},
		{"results_advance_at_alternating_nodes", testResultsAtAlternatingNodes},
		{"results_cursor_follows_the_boots_of_the_peer", testResultsCursorAfterPeerRestart},
		{"result_takes_one_number", testResultKeepsRSeq},
		{"other_value_takes_a_new_number", testChangedResultGetsNewRSeq},
		{"purge_arrives", testPurgeReplicates},
		{"purge_beats_what_comes_later", testPurgeWinsOverLateData},
		{"key_conflict_keeps_the_smaller_work", testKeyConflict},
		{"one_key_at_both_nodes_is_one_row", testSameKeyAtBothNodes},
		{"unknown_fields_are_kept", testUnknownFields},
		{"many_rows_known_and_unknown", testManyRows},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.run(newFixture(t, func() Disk { return newDisk(t) }))
		})
	}

	for seed := range uint64(seeds) {
		t.Run(fmt.Sprintf("random_%d", seed), func(t *testing.T) {
			Random(t, newDisk, seed, 500, false)
		})
		t.Run(fmt.Sprintf("random_damaged_%d", seed), func(t *testing.T) {
			Random(t, newDisk, seed, 500, true)
		})
	}
}

func idsOf(rows []jobs.Row) (ids []jobs.ID) {
	for _, r := range rows {
		ids = append(ids, r.Job.ID)
	}
	return ids
}

func testKeyConflict(w *fixture) {
	sub := w.newJobs(1, 100)
	other := slices.Clone(sub)
	other[0].V1[0]++
	small := w.a.enqueue(sub...)[0]
	w.b.enqueue(other...)
	w.b.record(small.ID, checkpoint(40))

	twice := w.a.readChunk(w.b, 9)
	w.a.applyChunk(twice)
	w.a.applyChunk(twice)
	if n := w.a.Conflicts(); n != 1 {
		w.t.Errorf("%d conflicts after the same row came twice, want 1", n)
	}

	w.syncBoth()
	w.checkEqual()
	if got := w.b.row(small.ID).Job; got.V1 != small.V1 || got.Checkpoint.Done != 0 || got.Origin != "a" {
		w.t.Errorf("the row is %+v, want the smaller work, %+v", got, small)
	}
	if n := w.a.Conflicts() + w.b.Conflicts(); n == 0 {
		w.t.Error("a conflict was not counted")
	}

	was := w.a.Conflicts() + w.b.Conflicts()
	w.syncBoth()
	if n := w.a.Conflicts() + w.b.Conflicts(); n != was {
		w.t.Errorf("%d conflicts, were %d: one is counted once", n, was)
	}

	out, err := w.b.Enqueue(context.Background(), other)
	if w.b.must(err); jobs.CodeOf(out[0].Err) != jobs.CodeConflict {
		w.t.Errorf("Enqueue() of the work that lost = %+v, want a conflict", out[0])
	}

	w.a.record(small.ID, complete(jobs.Value{3}))
	w.syncBoth()
	w.checkEqual()
}

func testSameKeyAtBothNodes(w *fixture) {
	sub := w.newJobs(2, 100)
	a := w.a.enqueue(sub...)
	w.now = w.now.Add(time.Second)
	sub[0].Priority = 5
	b := w.b.enqueue(sub...)
	w.b.record(b[1].ID, complete(jobs.Value{8}))
	w.syncBoth()
	w.checkEqual()
	got := w.b.row(a[0].ID).Job
	if !got.CreatedAt.Equal(a[0].CreatedAt) || got.Priority != 5 || got.Origin != "a" || got.Home != "b" || got.OwnEpoch != 0 {
		w.t.Errorf("the row is %+v, joined of %+v and %+v", got, a[0], b[0])
	}
	if got := w.a.row(a[1].ID).Job; got.Rank != jobs.Completed || w.a.ResultsHead() != 1 {
		w.t.Errorf("the row is %+v, results head %d, want the result", got, w.a.ResultsHead())
	}
}

func testUnknownFields(w *fixture) {
	ctx := context.Background()
	created := w.a.enqueueOpen(9)
	w.b.pullAll(w.a, 100)
	c := w.b.readChunk(w.a, 10)
	ext := []byte{99, 1, 7}
	newer := w.a.row(created[0].ID)
	newer.Ext = ext
	fresh := jobs.Row{Job: w.newJobs(1, 5)[0].Born("a", w.now, nil), Ext: ext}
	c.Rows = append(c.Rows, newer, fresh)
	if changed := w.b.applyChunk(c); len(changed) != 2 || string(changed[0].Ext) != string(ext) || changed[0].Via != w.a.Boot() {
		w.t.Errorf("%+v changed, want two rows with what the newer release wrote", changed)
	}

	head := w.b.Head()
	c.From = w.b.Reading().Cursor
	if changed := w.b.applyChunk(c); len(changed) != 0 || w.b.Head() != head {
		w.t.Errorf("%+v changed the second time", changed)
	}

	for _, id := range []jobs.ID{newer.Job.ID, fresh.Job.ID} {
		w.b.record(id, checkpoint(2))
		if r := w.b.row(id); string(r.Ext) != string(ext) {
			w.t.Errorf("a change here lost what the newer release wrote: %+v", r)
		}
	}

	_, err := w.b.TakeOverJobs(ctx, []jobs.ID{newer.Job.ID, fresh.Job.ID}, "a")
	w.b.must(err)
	w.b.must(w.b.Raise(ctx, w.now.Add(time.Hour)))
	_, err = w.b.Refresh(ctx, w.now.Add(2*time.Hour), 100)
	w.b.must(err)
	w.b.restart()
	w.syncBoth()
	for _, n := range []*node{w.a, w.b} {
		if r := n.row(newer.Job.ID); string(r.Ext) != string(ext) {
			w.t.Errorf("node %s: %+v, want what the newer release wrote", n.name, r)
		}
	}
	w.checkEqual()

	older := w.a.row(newer.Job.ID) // merging a version that lacks the unknown fields must not erase them
	older.Ext, older.Job.Attempts = nil, 77
	c = w.b.readChunk(w.a, 10)
	c.Rows = append(c.Rows, older)
	if changed := w.b.applyChunk(c); len(changed) != 1 || string(changed[0].Ext) != string(ext) || changed[0].Via != (jobs.ID{}) {
		w.t.Errorf("%+v changed, want the fields kept and the row sent back", changed)
	}

	w.b.record(newer.Job.ID, purge)
	if r := w.b.row(newer.Job.ID); len(r.Ext) != 0 {
		w.t.Errorf("a purge left %+v", r)
	}
	w.syncBoth()
	w.checkEqual()
}

// testManyRows tests chunks with every mixture of new rows and known rows, open or ended.
func testManyRows(w *fixture) {
	for round := range 8 {
		half := w.a.enqueueOpen(20)
		done := w.a.enqueueCompleted(13)
		w.b.pullAll(w.a, 7+round)
		w.b.restart() // empties b's cache of open rows
		w.a.enqueueOpen(round)
		w.a.enqueueCompleted(8 - round)

		for i, j := range half {
			switch (i + round) % 4 {
			case 0:
				w.a.record(j.ID, checkpoint(5))
			case 1:
				w.a.record(j.ID, complete(jobs.Value{byte(i), 5}))
			case 2:
				w.b.record(j.ID, cancel)
			}
			if i < len(done) && (i+round)%3 == 0 {
				w.a.record(done[i].ID, markPulled)
			}
			if i%5 == 0 {
				w.a.enqueueCompleted(1)
			}
		}

		w.a.pullAll(w.b, 5)
		w.b.pullAll(w.a, 9+round)
		w.syncBoth()
		w.checkEqual()
	}

	a, _, _ := w.a.readResults("", 50)
	b, _, _ := w.b.readResults("", 50)
	if len(a) == 0 || len(a) != len(b) || int64(len(a)) != w.a.Counts().Completed {
		w.t.Errorf("%d and %d results, %d completed", len(a), len(b), w.a.Counts().Completed)
	}
}
