package store_test

import (
	"encoding/binary"
	"testing"
	"time"

	"workmanager/jobs"
)

// order submits a job without an input and returns its ID.
func (k *taskStore) order(n int, o jobs.TaskSpec) jobs.ID {
	k.t.Helper()
	binary.BigEndian.PutUint32(o.ID[:], uint32(n)+1)
	if _, err := k.TaskTable.Submit(k.t.Context(), []jobs.TaskSpec{o}); err != nil {
		k.t.Fatal(err)
	}
	return o.ID
}

// next leases a job and returns its ID, or the zero ID.
func (k *taskStore) next(q jobs.LeaseQuery) jobs.ID {
	k.t.Helper()
	q.TTL = time.Hour
	l, err := k.Leases.LeaseTask(k.t.Context(), q, func(jobs.ID, *jobs.Task) bool { return false })
	if err != nil {
		k.t.Fatal(err)
	}
	if l == nil {
		return jobs.ID{}
	}
	return l.Job.ID
}

func TestLeaseTask_returnsFittingJobsByPriorityAndAge(t *testing.T) {
	k := newTaskStore(t)
	copying := jobs.Action{Kind: "copy"}
	const gib = 1 << 30
	for i := range 200 { // far more than firstReady
		k.order(i, jobs.TaskSpec{Action: copying, Priority: 9, Needs: jobs.Needs{Cores: 2 + i%3, Arch: "arm64"}})
	}
	exact := k.order(200, jobs.TaskSpec{Action: copying, Needs: jobs.Needs{Memory: gib}})
	plain := k.order(201, jobs.TaskSpec{Action: copying})
	later := k.order(202, jobs.TaskSpec{Action: copying, Needs: jobs.Needs{Memory: 1000}})
	urgent := k.order(203, jobs.TaskSpec{Action: copying, Priority: 1, Needs: jobs.Needs{Cores: 2, Arch: "amd64"}})
	k.order(204, jobs.TaskSpec{Action: jobs.Action{Kind: "other"}, Priority: 9})

	small := jobs.LeaseQuery{Kind: "copy", Has: jobs.Needs{Cores: 1, Memory: gib - 1, Arch: "amd64"}}
	large := jobs.LeaseQuery{Kind: "copy", Has: jobs.Needs{Cores: 2, Memory: gib, Arch: "amd64"}}
	for i, c := range []struct {
		q    jobs.LeaseQuery
		want jobs.ID
	}{{small, plain}, {large, urgent}, {large, exact}, {small, later}, {large, jobs.ID{}}, {small, jobs.ID{}}} {
		if got := k.next(c.q); got != c.want {
			t.Errorf("lease %d by %+v: job %x, want %x", i, c.q.Has, got[:4], c.want[:4])
		}
	}
	if got := k.next(jobs.LeaseQuery{Kind: "copy"}); got != (jobs.ID{0, 0, 0, 1}) {
		t.Errorf("a worker without stated resources got %x, want the first job", got[:4])
	}
}

func TestSubmit_resubmissionUpdatesNeeds(t *testing.T) {
	k := newTaskStore(t)
	o := jobs.TaskSpec{Action: jobs.Action{Kind: "copy"}, Needs: jobs.Needs{Cores: 64}}
	q := jobs.LeaseQuery{Kind: "copy", Has: jobs.Needs{Cores: 4}}
	id := k.order(0, o)
	if got := k.next(q); got != (jobs.ID{}) {
		t.Error("a worker of 4 cores has a job that needs 64")
	}
	o.Needs.Cores = 4
	k.order(0, o)
	if got := k.next(q); got != id {
		t.Error("the job still waits for 64 cores")
	}
}

func TestLeaseTask_withoutKindLeasesOnlyOwnersJobs(t *testing.T) {
	k := newTaskStore(t)
	var want []jobs.ID
	for i, owner := range []string{"anna", "ben", "", "anna", "ben"} {
		id := k.order(i, jobs.TaskSpec{Owner: owner, Action: jobs.Action{Kind: "k" + owner[:min(i, len(owner))]}, Needs: jobs.Needs{Cores: 1 + i%2}})
		if owner == "anna" {
			want = append(want, id)
		}
	}
	for _, id := range append(want, jobs.ID{}) {
		if got := k.next(jobs.LeaseQuery{Owner: "anna"}); got != id {
			t.Errorf("anna gets %x, want %x", got[:4], id[:4])
		}
	}
	if l, err := k.Leases.LeaseTask(t.Context(), jobs.LeaseQuery{TTL: time.Hour}, func(jobs.ID, *jobs.Task) bool { return false }); err == nil {
		t.Errorf("neither kind nor owner: %+v, want an error", l)
	}
}
