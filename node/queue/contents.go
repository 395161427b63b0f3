package queue

import (
	"context"
	"time"

	"workmanager/jobs"
)

// What clients see of jobs of kinds whose contents are at one node only.

// mayNameContents reports whether a job of a kind is in a state that needs an input or output.
func mayNameContents(j *jobs.Job) bool {
	return !j.Purged && !j.Expired && (j.Rank == jobs.Open || j.Rank == jobs.Completed)
}

// arriving returns a job of the peer that is not in effect here. It is shown as queued: what
// the peer has may be lost with its disk, and a node takes back nothing that it has shown.
func (q *Queue) arriving(v jobs.View) jobs.View {
	v.Rank, v.Result, v.DoneAt, v.Leased, v.Worker = jobs.Open, jobs.Value{}, time.Time{}, false, ""
	v.Arriving, v.Durability = q.store.Reading().Peer, jobs.Durability{Reason: reasonPeerOnly}
	return v
}

// withPeersContents asks the peer whether it has the contents of a job, if that is not known:
// its requests only say from where on it may lack some.
func (q *Queue) withPeersContents(ctx context.Context, v jobs.View, at jobs.LSeq) jobs.View {
	if v.Durability.Both || !q.pair.Replicated(at).Both || !q.pair.Connected() {
		return v
	}
	there, found, err := q.pair.Find(ctx, v.ID)
	if err == nil && found && there.V1 == v.V1 && there.Rank == v.Rank && there.Result == v.Result {
		v.Durability = jobs.Durability{Both: true}
	}
	return v
}

// fetchInputs copies the input and files of the caller's failed job from the peer, unless they
// are here.
func (q *Queue) fetchInputs(ctx context.Context, id jobs.ID) error {
	j, found, err := q.store.Job(ctx, id)
	if err != nil || !found || j.Kind == "" || !jobs.Sees(ctx, j) {
		return err
	}
	err = q.pair.FetchInputs(ctx, id)
	if err != nil && jobs.CodeOf(err) == jobs.CodeInternal && ctx.Err() == nil {
		return jobs.Errorf(jobs.CodeUnavailable, "cannot copy the input of job %s from the other node: %v; try again", id, err).Retry(time.Second)
	}
	return err
}
