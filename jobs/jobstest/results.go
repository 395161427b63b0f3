package jobstest

import (
	"context"
	"slices"
	"time"

	"workmanager/jobs"
)

func testResultsCursorAcrossNodes(w *fixture) {
	first := w.a.enqueueCompleted(3)
	w.syncBoth()
	w.b.enqueueCompleted(2)
	w.syncBoth()
	if w.a.ResultsHead() != 5 || w.b.ResultsHead() != 5 {
		w.t.Errorf("results heads %d and %d, want 5", w.a.ResultsHead(), w.b.ResultsHead())
	}

	for _, n := range []*node{w.a, w.b} {
		other := w.b
		if n == w.b {
			other = w.a
		}

		seen, cursor, restarted := n.readResults("", 2)
		if len(seen) != 5 || restarted {
			w.t.Errorf("node %s: results %v, restarted %v", n.name, seen, restarted)
		}
		if again, _, restarted := n.readResults(cursor, 2); len(again) != 0 || restarted {
			w.t.Errorf("node %s: results %v again, restarted %v", n.name, again, restarted)
		}

		w.now = w.now.Add(2 * time.Second)
		w.syncBoth()
		seen, cursor, _ = n.readResults("", 2)
		more := other.enqueueCompleted(2)
		got, next, restarted := other.readResults(cursor, 2)
		for _, j := range more {
			if !slices.Contains(got, j.ID) {
				w.t.Errorf("from %s to %s: result %v is skipped", n.name, other.name, j.ID)
			}
		}
		if restarted || len(got) != 2 {
			w.t.Errorf("from %s to %s: %d results, restarted %v, want the 2 new ones", n.name, other.name, len(got), restarted)
		}

		if got, _, restarted := n.readResults(next, 2); restarted { // return to the first node before it has the new results
			w.t.Errorf("back to %s: %v, restarted %v", n.name, got, restarted)
		}

		for _, j := range more {
			other.record(j.ID, purge)
		}
		w.syncBoth()
		_ = seen
	}

	if got, _, _ := w.a.readResults("", 100); len(got) != 5 || got[0] != first[0].ID {
		w.t.Errorf("results of a: %v, want 5 that are not purged", got)
	}

	// Switch nodes in the middle of the results. A cursor with no known position at the peer repeats results, and never
	// skips any.
	page, err := w.a.Results(context.Background(), jobs.ResultsQuery{Limit: 2})
	w.a.must(err)
	got, _, _ := w.b.readResults(page.Cursor, 100)
	for _, r := range page.Results {
		got = append(got, r.ID)
	}

	for _, j := range first {
		if !slices.Contains(got, j.ID) {
			w.t.Errorf("after a page of a: result %v is skipped at b", j.ID)
		}
	}
}

// testMovedResultNotSkipped tests the hard case for a results cursor: a result R that got an early rseq (its position among
// the results), and then changed, so that later results precede it in the replication feed and reach the peer first.
func testMovedResultNotSkipped(w *fixture) {
	w.a.enqueueCompleted(6)
	w.a.enqueueOpen(2)
	w.b.pullAll(w.a, 100) // b's cursor is at lseq 8
	r := w.a.enqueueOpen(1)[0]
	w.a.record(r.ID, complete(jobs.Value{1, 2, 3})) // R: lseq 10, rseq 7
	w.a.enqueueCompleted(12)                        // up to lseq 22, rseq 19
	w.a.record(r.ID, markPulled)                    // R: lseq 23, rseq 7
	w.b.pull(w.a, 5)                                // b's cursor is at lseq 15, so b lacks R
	if w.b.has(r.ID) || w.b.Reading().Cursor.At != 15 {
		w.t.Fatalf("b stands at %+v, has R: %v", w.b.Reading().Cursor, w.b.has(r.ID))
	}

	seen, cursor, _ := w.b.readResults("", 100)
	if len(seen) != 11 || slices.Contains(seen, r.ID) {
		w.t.Fatalf("%d results at b, want 11", len(seen))
	}

	more, _, restarted := w.a.readResults(cursor, 100)
	if restarted || !slices.Contains(more, r.ID) {
		w.t.Errorf("R is skipped at a: %v, restarted %v", more, restarted)
	}
	if len(more) != 13 {
		w.t.Errorf("%d results at a, want 13: those above the 6 that were surely there", len(more))
	}

	w.syncBoth()
	w.checkEqual()
}

func testResultsCursorAfterRestore(w *fixture) {
	w.a.enqueueCompleted(5)
	w.syncBoth()
	backup := w.a.disk.Copy()
	w.a.enqueueCompleted(5)
	w.b.pullAll(w.a, 100)
	_, atA, _ := w.a.readResults("", 100)
	_, atB, _ := w.b.readResults("", 100)

	w.a.replaceDisk(backup)
	w.a.enqueueCompleted(7)
	for name, cursor := range map[string]string{"a": atA, "b": atB} {
		got, next, restarted := w.a.readResults(cursor, 100)
		if !restarted || len(got) != 12 {
			w.t.Errorf("after a cursor of %s: %d results, restarted %v, want all 12 and a word", name, len(got), restarted)
		}
		if got, _, restarted := w.a.readResults(next, 100); restarted || len(got) != 0 {
			w.t.Errorf("the cursor after it: %v, restarted %v", got, restarted)
		}
	}

	if _, _, restarted := w.b.readResults("", 100); restarted {
		w.t.Error("the beginning is no restart")
	}
	if _, err := w.a.Results(context.Background(), jobs.ResultsQuery{After: "no cursor", Limit: 1}); jobs.CodeOf(err) != jobs.CodeInvalid {
		w.t.Errorf("Results() of no cursor = %v", err)
	}
}

// testResultsAtAlternatingNodes tests that a reader that switches nodes after every page, or every second page, restarts at
// most once and sees each result at most twice.
func testResultsAtAlternatingNodes(w *fixture) {
	check := func(when string) {
		for _, pagesPerVisit := range []int{1, 2} {
			nodes := []*node{w.a, w.b}
			seen := map[jobs.ID]int{}
			restarts, ends := 0, map[*node]bool{}
			q := jobs.ResultsQuery{Limit: 2}

			for turn := 0; len(ends) < 2; turn++ {
				n := nodes[turn/pagesPerVisit%2]
				page, err := n.Results(context.Background(), q)
				n.must(err)

				q.After = page.Cursor
				if page.Restarted {
					restarts++
				}
				if !page.More {
					ends[n] = true
				}
				for _, r := range page.Results {
					seen[r.ID]++
					if seen[r.ID] > 2 || restarts > 1 {
						w.t.Fatalf("%s, %d pages per visit: %d restarts, and result %v %d times", when, pagesPerVisit, restarts, r.ID, seen[r.ID])
					}
				}
			}

			for _, n := range nodes {
				all, _, _ := n.readResults("", 100)
				if slices.ContainsFunc(all, func(id jobs.ID) bool { return seen[id] == 0 }) {
					w.t.Errorf("%s, %d pages per visit: a result of %s is skipped", when, pagesPerVisit, n.name)
				}
			}
		}
	}

	w.a.enqueueCompleted(9)
	w.b.enqueueCompleted(9)
	check("before the nodes have met")
	w.syncBoth()
	check("after one large chunk")

	backup := w.b.disk.Copy()
	for range 9 {
		w.a.enqueueCompleted(1)
		w.syncBoth()
	}
	w.b.replaceDisk(backup)
	w.b.enqueueCompleted(20)
	check("restored, in a partition")
	w.syncBoth()
	check("restored")

	w.b.replaceDisk(w.newDisk())
	w.b.setPeer(w.a)
	w.b.enqueueCompleted(20)
	check("rebuilt, in a partition")
	w.syncBoth()
	check("rebuilt")
}

// testResultsCursorAfterPeerRestart tests that a reader that stays at one node could switch to the other without
// reading any result again, even after the other has restarted or lost its disk.
func testResultsCursorAfterPeerRestart(w *fixture) {
	q := jobs.ResultsQuery{Limit: 100}
	check := func(when string) {
		w.now = w.now.Add(2 * time.Second)
		w.b.enqueueCompleted(3)
		w.syncBoth()

		page, err := w.a.Results(context.Background(), q)
		w.a.must(err)
		q.After = page.Cursor
		if again, _, restarted := w.b.readResults(page.Cursor, 100); restarted || len(again) > 0 {
			w.t.Errorf("%s: %d results again at b, restarted %v", when, len(again), restarted)
		}
	}

	check("at first")
	w.b.restart()
	check("after a restart")

	w.b.restart()
	_, cursor, _ := w.b.readResults(q.After, 100)
	q.After = cursor // the cursor names a boot that is unknown to a
	w.b.replaceDisk(w.newDisk())
	w.b.setPeer(w.a)
	w.syncBoth()
	q.PeerBoot = w.b.Boot()
	check("after a disk loss")
}

func testResultKeepsRSeq(w *fixture) {
	ctx := context.Background()
	j := w.a.enqueueOpen(1)[0]
	w.a.record(j.ID, complete(jobs.Value{1}))
	w.a.enqueueCompleted(1)
	w.syncBoth()

	w.a.record(j.ID, markPulled)
	w.b.record(j.ID, func(j jobs.Job, _ func() time.Time) (jobs.Job, bool) { j.Attempts += 3; return j, true })
	w.syncBoth()
	w.a.record(j.ID, purge)
	w.syncBoth()

	for _, n := range []*node{w.a, w.b} {
		if n.ResultsHead() != 2 {
			w.t.Errorf("node %s: results head %d, want 2: changes of a result take no number", n.name, n.ResultsHead())
		}
		if page, err := n.Results(ctx, jobs.ResultsQuery{Limit: 9}); err != nil || len(page.Results) != 1 {
			w.t.Errorf("node %s: %+v, %v, want one result that is not purged", n.name, page, err)
		}
	}
	w.checkEqual()
}

// testChangedResultGetsNewRSeq tests that a changed value gets a new rseq, so that readers of the results see the change,
// and that the rseq of a revoked result is never assigned again.
func testChangedResultGetsNewRSeq(w *fixture) {
	j := w.a.enqueueOpen(1)[0]
	w.syncBoth()

	w.a.record(j.ID, complete(jobs.Value{9}))
	w.b.record(j.ID, complete(jobs.Value{4})) // the smaller value wins until the job is recomputed
	_, cursor, _ := w.a.readResults("", 9)
	w.syncBoth()
	w.checkEqual()

	if w.a.ResultsHead() != 2 || w.b.ResultsHead() != 1 {
		w.t.Errorf("results heads %d and %d, want 2 and 1", w.a.ResultsHead(), w.b.ResultsHead())
	}
	if got, _, _ := w.a.readResults(cursor, 9); !slices.Equal(got, []jobs.ID{j.ID}) {
		w.t.Errorf("after the value changed: %v, want it again", got)
	}
	if w.a.Disagreements() == 0 && w.b.Disagreements() == 0 {
		w.t.Error("two values for one job, and no alarm")
	}

	// The nodes accept different jobs under one key. The open job at b wins, which revokes the result of the job at a.
	sub := w.newJobs(1, 1)
	sub[0].V1[0] = 200
	w.a.enqueue(sub...) // rseq 3
	sub[0].V1[0], sub[0].Iterations = 2, 50
	w.b.enqueue(sub...)

	w.syncBoth()
	w.checkEqual()
	if r := w.a.row(sub[0].ID); r.Job.Rank != jobs.Open {
		w.t.Errorf("the row is %+v, want the smaller work, open", r)
	}

	w.a.restart()
	w.a.enqueueCompleted(1)
	if w.a.ResultsHead() != 4 {
		w.t.Errorf("results head %d, want 4: 3 was given to what is no result any more", w.a.ResultsHead())
	}

	w.syncBoth()
	w.checkEqual()
}

func testPurgeReplicates(w *fixture) {
	created := w.a.enqueueCompleted(2)
	open := w.a.enqueueOpen(1)[0]
	w.syncBoth()

	w.a.record(created[0].ID, purge)
	w.a.record(open.ID, purge)
	w.b.pullAll(w.a, 10)
	for _, id := range []jobs.ID{created[0].ID, open.ID} {
		j := w.b.row(id).Job
		if !j.Purged || j.V1 != (jobs.Value{}) || j.Result != (jobs.Value{}) || !j.Ended() {
			w.t.Errorf("the purge arrived as %+v", j)
		}
	}

	if got, _, _ := w.b.readResults("", 9); !slices.Equal(got, []jobs.ID{created[1].ID}) {
		w.t.Errorf("results at b: %v, want the one that is not purged", got)
	}

	w.checkEqual()
	if received := w.a.pullAll(w.b, 10); len(received) != 0 {
		w.t.Errorf("a purge comes back: %v", received)
	}
}

// testPurgeWinsOverLateData tests that no late row, result, copy or repeated key restores the data of a purged job.
func testPurgeWinsOverLateData(w *fixture) {
	ctx := context.Background()
	sub := w.newJobs(1, 100)
	j := w.a.enqueue(sub...)[0]
	w.syncBoth()

	w.b.record(j.ID, complete(jobs.Value{7}))
	before := w.b.row(j.ID)
	w.a.record(j.ID, purge)
	late := w.a.readChunk(w.b, 10)
	w.a.applyChunk(late)
	if got := w.a.row(j.ID).Job; !got.Purged || got.Result != (jobs.Value{}) || got.V1 != (jobs.Value{}) || got.Rank != jobs.Cancelled {
		w.t.Errorf("a late result made a purged row %+v", got)
	}

	_, _, err := w.a.ReceiveCopies(ctx, w.b.Boot(), []jobs.Row{before})
	w.a.must(err)
	w.syncBoth()
	w.checkEqual()
	if got := w.b.row(j.ID).Job; !got.Purged || got.Result != (jobs.Value{}) || w.b.ResultsHead() != 1 {
		w.t.Errorf("the purge arrived over a result as %+v", got)
	}

	out, err := w.b.Enqueue(ctx, sub)
	if w.b.must(err); !out[0].Existed || !out[0].Job.Purged {
		w.t.Errorf("Enqueue() under the key of a purged job = %+v", out[0])
	}

	w.b.restart()
	w.b.enqueueCompleted(1)
	if w.b.ResultsHead() != 2 {
		w.t.Errorf("results head %d, want 2", w.b.ResultsHead())
	}

	w.syncBoth()
	w.checkEqual()
}
