package hashjobs

import (
	"testing"

	"workmanager/jobs/jobstest"
)

func TestPlace_countsOnlyWaitingJobsInMemoryAndOnDisk(t *testing.T) {
	q := smallQueue(t)
	ids := jobstest.Enqueue(t, q, 20, 0)
	leased := take(t, q, 4)
	for want, id := range ids[len(leased):] {
		v := jobstest.Must(q.Job(t.Context(), id, 0))
		if got := jobstest.Must(q.Place(t.Context(), v.Job)); got.Ahead != want {
			t.Errorf("%d jobs are ahead, want %d", got.Ahead, want)
		}
	}
}
