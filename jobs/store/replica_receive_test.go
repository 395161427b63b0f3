package store_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/store"
	"workmanager/jobs/store/dbtest"
	"workmanager/jobs/store/internal/storetest"
)

// foreign returns a chunk of node b that starts over, with rows of that node.
func foreign(rows ...jobs.Row) jobs.Chunk {
	boot := jobs.ID{0xb}
	for i := range rows {
		rows[i].LSeq = jobs.LSeq(i + 1)
	}
	return jobs.Chunk{Peer: "b", Boot: boot, Reset: true, Rows: rows, HasRCov: true,
		Next: jobs.Cursor{Boot: boot, At: jobs.LSeq(len(rows)), SeenHead: jobs.LSeq(len(rows))}}
}

// foreignRows returns n rows that node b made.
func foreignRows(tb testing.TB, n int, iterations uint64) []jobs.Row {
	tb.Helper()
	rows := make([]jobs.Row, n)
	at := time.Date(2026, 5, 1, 0, 0, 0, 0, time.UTC)
	for i, sub := range storetest.HashJobs(tb, n, iterations) {
		rows[i] = jobs.Row{Job: sub.Born("b", at.Add(time.Duration(i)*time.Microsecond), nil)}
	}
	return rows
}

// TestPurgeByCopyErases: a purge may arrive by gossip first. When the feed has
// brought it too, which its sender takes as the acknowledgment, the bytes are
// gone from the files.
func TestPurgeByCopyErases(t *testing.T) {
	tier.Long(t)
	dir := dbtest.Dir(t)
	s := storetest.Open(t, dir, store.Options{})
	_, _ = churn(t, s, 2000)
	pairWithB(t, s)
	rows := foreignRows(t, 200, 1)
	c := foreign(rows...)
	mustReceive(t, s, c)
	for i := range rows { // each row is rewritten a few times, which leaves copies of it
		rows[i].Job.Attempts++
	}
	if _, _, err := s.Replica.ReceiveCopies(t.Context(), c.Boot, rows); err != nil {
		t.Fatal(err)
	}
	execSQL(t, dir, "PRAGMA wal_checkpoint")
	gone := secrets{}
	var purged []jobs.Row
	for _, r := range rows[:100] {
		gone.add(r.Job.V1)
		r.Job, _ = r.Job.Purge(time.Date(2026, 5, 2, 0, 0, 0, 0, time.UTC))
		purged = append(purged, r)
	}
	if changed, _, err := s.Replica.ReceiveCopies(t.Context(), c.Boot, purged); err != nil || len(changed) != 100 {
		t.Fatalf("ReceiveCopies() = %d changed, %v", len(changed), err)
	}
	if changed, err := s.Replica.Receive(t.Context(), jobs.Chunk{Peer: "b", From: c.Next, Boot: c.Boot, Rows: purged, Next: c.Next}); err != nil || len(changed) != 0 {
		t.Fatalf("Receive() = %d changed, %v", len(changed), err)
	}
	if found := gone.find(t, dir); len(found) > 0 {
		t.Errorf("%d purged values are still in the files", len(found))
	}
	if n := littered(t, dir); n > 0 {
		t.Errorf("%d pages still hold something in unused room", n)
	}
}

// TestReceive_one_job_twice: a chunk that has a job twice, which no peer of
// ours sends, is merged row by row. It must not be rejected, for it would be
// sent again.
func TestReceive_one_job_twice(t *testing.T) {
	for name, there := range map[string]bool{"new": false, "known": true} {
		t.Run(name, func(t *testing.T) {
			dir := dbtest.Dir(t)
			s := storetest.Open(t, dir, store.Options{})
			pairWithB(t, s)
			rows := foreignRows(t, 20, 9)
			if there {
				mustReceive(t, s, foreign(slices.Clone(rows)...))
				for i := range rows { // ended rows are not cached
					rows[i].Job, _ = rows[i].Job.Fail("no", time.Date(2026, 5, 2, 0, 0, 0, 0, time.UTC))
				}
				mustReceive(t, s, foreign(slices.Clone(rows)...))
			}
			twice := slices.Clone(rows)
			for i := range rows {
				r := rows[i]
				r.Job, _ = r.Job.Complete(jobs.Value{byte(i)}, time.Date(2026, 5, 3, 0, 0, 0, 0, time.UTC))
				twice = slices.Insert(twice, 2*i+1, r)
			}
			if _, err := s.Replica.Receive(t.Context(), foreign(twice...)); err != nil {
				t.Fatalf("Receive() = %v", err)
			}
			for i := range rows {
				j, found, err := s.Job(t.Context(), rows[i].Job.ID)
				if err != nil || !found || j.Rank != jobs.Completed || j.Result != (jobs.Value{byte(i)}) {
					t.Errorf("job %d is %+v, %v, %v, want it completed", i, j, found, err)
				}
			}
			checkCounts(t, s, peek(t, dir))
		})
	}
}

// TestRaiseIsRepeatable: the same calls assign the same numbers, or a seed of
// the simulator would not be reproducible.
func TestRaiseIsRepeatable(t *testing.T) {
	var want []jobs.LSeq
	for try := range 6 {
		s := mustOpen(t, dbtest.Dir(t), store.Options{Node: "a", DSN: "&_pragma=synchronous(OFF)"})
		pairWithB(t, s)
		rows := foreignRows(t, 24, 9)
		for i := range rows {
			rows[i].Job.Home = fmt.Sprint("home ", i%6)
		}
		mustReceive(t, s, foreign(slices.Clone(rows)...))
		if err := s.Replica.Raise(t.Context(), time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)); err != nil {
			t.Fatal(err)
		}
		var got []jobs.LSeq
		for _, r := range rows {
			r, _, err := s.Row(t.Context(), r.Job.ID)
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, r.LSeq)
		}
		if try == 0 {
			want = got
		} else if !slices.Equal(got, want) {
			t.Errorf("try %d: the rows stand at %v, before at %v", try, got, want)
		}
		mustClose(t, s)
	}
}
