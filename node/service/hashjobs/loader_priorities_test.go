package hashjobs

import (
	"crypto/sha512"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// TestOrder_low_priorities_pass_a_full_window: a job of low priority on disk is leased
// although more urgent jobs than fit the window always wait.
func TestOrder_low_priorities_pass_a_full_window(t *testing.T) {
	q := smallQueue(t)
	take(t, q, 1) // fills the window for the first time
	jobstest.Enqueue(t, q, 40, 9)
	low := jobstest.Enqueue(t, q, 1, 2)[0]
	for n := range 200 {
		if err := q.loader.loadLowerPriorities(t.Context()); err != nil {
			t.Fatal(err)
		}
		got := take(t, q, 1)
		if len(got) != 1 {
			t.Fatalf("nothing to lease after %d", n)
		}
		if got[0] == low {
			if n < 16 || n > 20 {
				t.Errorf("the job was leased after %d urgent ones of its size, want 16", n)
			}
			return
		}
		jobstest.Enqueue(t, q, 1, 9)
	}
	t.Error("200 urgent jobs were leased and the other never")
}

// TestOrder_a_chain_enters_a_full_window: a job that may determine when all work ends
// enters the table at once.
func TestOrder_a_chain_enters_a_full_window(t *testing.T) {
	q := smallQueue(t)
	take(t, q, 1)
	jobstest.Enqueue(t, q, 100, 1)
	id := jobstest.Enqueue(t, q, 1, 1)[0]
	if q.table.Has(id) {
		t.Fatal("the window takes any job: it is not full")
	}
	j, err := jobs.New(jobs.ID{1}, sha512.Sum512(nil), 1e9, 1)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := q.Enqueue(t.Context(), []jobs.Job{j}, jobs.AckDefault); err != nil {
		t.Fatal(err)
	}
	if err := q.step(t.Context(), q.now()); err != nil {
		t.Fatal(err)
	}
	if got := take(t, q, 1); got[0] != j.ID {
		t.Errorf("granted %s first, want the chain of 1e9 iterations", got[0])
	}
}
