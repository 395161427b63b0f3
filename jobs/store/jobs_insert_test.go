package store

import (
	"context"
	"encoding/binary"
	"reflect"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

func TestExecInsert_bothStatementsStoreTheSameRow(t *testing.T) {
	f := newCacheFixture(t, false, jobs.TaskSpec{})
	at := fromMicros(5)
	fresh := []row{
		{job: jobs.Job{V1: jobs.Value{1}, Iterations: 9, Origin: "a", Home: "a", CreatedAt: at}},
		{job: jobs.Job{V1: jobs.Value{2}, Iterations: 9, Priority: 3, Origin: "b", Home: "a", CreatedAt: at, Owner: "ann"}, via: jobs.ID{7}},
		{job: jobs.Job{V1: jobs.Value{3}, Iterations: 1, Origin: "a", CreatedAt: at, Kind: "k"}},
	}
	for i, r := range fresh {
		r.job.ID = jobs.ID{2, byte(i)}
		other := row{job: jobs.Job{ID: jobs.ID{3}, Iterations: 9, Origin: "a", Home: "a", CreatedAt: at, Attempts: 1}}
		if !r.isFresh() || other.isFresh() {
			t.Fatalf("row %d: the test does not reach both statements", i)
		}
		var stored []row
		jobstest.Check(f.t, f.write(t.Context(), 3, func(w *writer) error {
			for _, rows := range [][]row{{r}, {r, other}} {
				if _, err := w.rows.execInsert(rows); err != nil {
					return err
				}
				got, err := scanRow(w.db.stmts.get.QueryRowContext(context.Background(), r.job.ID[:]))
				if err != nil {
					return err
				}
				stored = append(stored, got)
				if err := w.rows.dropRows(); err != nil {
					return err
				}
			}
			return nil
		}))
		if !reflect.DeepEqual(stored[0], stored[1]) || stored[0].job != r.job {
			t.Errorf("row %d: the statements store\n%+v and\n%+v, want\n%+v", i, stored[0], stored[1], r)
		}
	}
}

// indexCompleted adds count completed jobs to the index, and returns them. Their IDs begin with first.
func indexCompleted(tb testing.TB, s *Store, first uint64, count int) []jobs.Job {
	now := time.Now().UTC().Truncate(time.Microsecond)
	all := make([]jobs.Job, count)
	ids := make([]jobs.ID, count)
	for i := range all {
		binary.BigEndian.PutUint64(ids[i][:], first+uint64(i))
		all[i] = jobs.Job{
			ID: ids[i], V1: jobs.Value{1}, Iterations: 1, Priority: 2, Origin: "a", Kind: "k", CreatedAt: now,
			Rank: jobs.Completed, Result: jobs.Value{2}, DoneAt: now, GCAfter: now.Add(time.Hour),
		}
	}
	err := s.TaskTable.UpdateIndex(tb.Context(), IndexUpdate{IDs: ids, Apply: func(i int, j *IndexedJob) bool {
		*j = IndexedJob{Job: all[i], Task: jobs.Task{Action: []byte("action"), Phase: jobs.Over}}
		return true
	}})
	if err != nil {
		tb.Fatal(err)
	}
	return all
}

func TestUpdateIndex_storesTheWholeJob(t *testing.T) {
	f := newCacheFixture(t, false, jobs.TaskSpec{})
	for _, want := range indexCompleted(t, f.Store, 1, indexRows+1) {
		got, err := scanRow(f.read.QueryRow(getSQL, want.ID[:]))
		if err != nil || got.job != want {
			t.Fatalf("stored %+v (%v), want %+v", got.job, err, want)
		}
	}
}

// BenchmarkUpdateIndex imports 1,024 jobs of a local run per operation.
func BenchmarkUpdateIndex(b *testing.B) {
	const count = 1024
	s, err := Open(b.Context(), b.TempDir(), Options{Node: "a"})
	if err != nil {
		b.Fatal(err)
	}
	defer s.Close()
	for first := uint64(1); b.Loop(); first += count {
		indexCompleted(b, s, first, count)
	}
}
