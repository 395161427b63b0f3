package verify

import (
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
)

// doubt stores new jobs, and queues them for a recheck.
func doubt(t *testing.T, v *Verifier, count int, iterations uint64) {
	for range count {
		j := jobstest.Fresh(t, iterations, 0)
		jobstest.Must(v.jobTable.Enqueue(t.Context(), []jobs.Job{j}))
		v.queueDoubts(store.Doubt{ID: j.ID})
	}
}

func sampleProgress(t *testing.T, v *Verifier, isRight bool) {
	j := jobstest.Fresh(t, 1000, 0)
	progress := jobs.Progress{Done: 10, Value: jobstest.ValueAt(j.V1, 10, isRight)}
	v.Sample("w/1", &jobs.Report{LeaseRef: jobs.LeaseRef{ID: j.ID}, V1: j.V1, Iterations: j.Iterations, Progress: progress}, j.Start(), 0)
}

// Guarantee: wrong-values.
func TestCheck_auditsDuringLongRechecks(t *testing.T) {
	v, h, _ := newVerifier(t, 1)
	v.exec = hashchain.NewExecutor[*check](2)
	doubt(t, v, 4, 1<<40)
	jobstest.Must(v.step(t.Context()))

	sampleProgress(t, v, false)
	for range 3 {
		jobstest.Must(v.step(t.Context()))
	}
	if len(h.revoked) != 1 {
		t.Errorf("quarantined %v, want the worker", h.revoked)
	}
}

func TestCheck_rechecksDuringEndlessAudits(t *testing.T) {
	for _, lanes := range []int{1, 4} {
		v, _, _ := newVerifier(t, 1)
		v.exec = hashchain.NewExecutor[*check](lanes)
		doubt(t, v, 4, 10)

		for range 10 {
			for range 2 * lanes {
				sampleProgress(t, v, true)
			}
			jobstest.Must(v.step(t.Context()))
		}
		if open := v.jobTable.Counts().Open; open != 0 {
			t.Errorf("%d lanes: %d jobs are not recomputed", lanes, open)
		}
	}
}
