package jobstest

import (
	"context"
	"crypto/rand"
	"crypto/sha512"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashchain"
)

// Queue is the part of a queue that clients and workers use.
type Queue interface {
	Enqueue(context.Context, []jobs.Job, jobs.Ack) ([]jobs.Outcome, error)
	Lease(context.Context, jobs.Worker, jobs.Capacity) ([]jobs.Lease, error)
	Report(context.Context, jobs.Worker, []jobs.Report) ([]jobs.Verdict, error)
}

// Fresh returns a new hash job whose input is the job's ID.
func Fresh(t testing.TB, iterations uint64, priority int) jobs.Job {
	t.Helper()
	id, err := jobs.NewID(time.Now(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	j, err := jobs.New(id, sha512.Sum512(id[:]), iterations, priority)
	if err != nil {
		t.Fatal(err)
	}
	return j
}

// Far returns the remote worker "far" with the given instance ID.
func Far(instance string) jobs.Worker {
	return jobs.Worker{Name: "far", Instance: instance, Cores: 1}
}

// LeaseTo leases a job to a worker, if any is queued.
func LeaseTo(t testing.TB, q Queue, w jobs.Worker) (jobs.Lease, bool) {
	t.Helper()
	got, err := q.Lease(t.Context(), w, jobs.Capacity{Jobs: 1, Iterations: 1})
	if err != nil {
		t.Fatal(err)
	}
	if len(got) == 0 {
		return jobs.Lease{}, false
	}
	return got[0], true
}

// Says submits one worker report and returns the verdict: whether the worker should continue.
func Says(t testing.TB, q Queue, w jobs.Worker, l jobs.Lease, kind jobs.ReportKind, done uint64, v jobs.Value) jobs.Verdict {
	t.Helper()
	got, err := q.Report(t.Context(), w, []jobs.Report{{
		LeaseRef: l.LeaseRef, V1: l.V1, Iterations: l.Iterations, Kind: kind, Progress: jobs.Progress{Done: done, Value: v}, Err: "no reason",
	}})
	if err != nil {
		t.Fatal(err)
	}
	return got[0]
}

// Enqueue enqueues n jobs of a priority and returns their IDs.
func Enqueue(t testing.TB, q Queue, n, priority int) []jobs.ID {
	t.Helper()
	batch := make([]jobs.Job, n)
	ids := make([]jobs.ID, n)
	for i := range batch {
		batch[i] = Fresh(t, 1000, priority)
		ids[i] = batch[i].ID
	}
	if _, err := q.Enqueue(t.Context(), batch, jobs.AckDefault); err != nil {
		t.Fatal(err)
	}
	return ids
}

// ValueAt returns a chain's value after done iterations. If right is false, one bit is flipped.
func ValueAt(v1 jobs.Value, done uint64, right bool) jobs.Value {
	v := ComputeOn(v1, 1, done)
	if !right {
		v[7] ^= 1
	}
	return v
}

// ComputeOn resumes a hash chain: given its value v at iteration "from", it returns the value at iteration "to".
func ComputeOn(v jobs.Value, from, to uint64) jobs.Value {
	e := hashchain.NewExecutor[int](1)
	e.Add(hashchain.Chain[int]{Done: from, Iterations: to, Value: v})
	for {
		if ended := e.Done(); len(ended) > 0 {
			return ended[0].Value
		}
		e.Advance(hashchain.Chunk)
	}
}

// Value returns the value of a job created by Fresh.
func Value(id jobs.ID, iterations uint64) jobs.Value {
	return hashchain.Value(id[:], iterations)
}

// Checkpoints returns those checkpoints of a job created by Fresh whose indexes are in [from, to). The parameter keep
// is the total number of checkpoints that the job keeps, evenly spaced along its chain.
func Checkpoints(id jobs.ID, iterations uint64, keep, from, to int) (r jobs.Rungs) {
	for i := from; i < to; i++ {
		r = r.Add(Value(id, jobs.RungAt(iterations, keep, i)))
	}
	return r
}

// Elsewhere returns a remote worker with the given name.
func Elsewhere(name string) jobs.Worker { return jobs.Worker{Name: name, Instance: "1", Cores: 1} }
