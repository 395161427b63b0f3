package queue

import (
	"context"
	"errors"
	"io/fs"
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

// fetchInputs gets the input and files of a failed job from the peer, if they are not here:
// the job has failed before they came.
func (q *Queue) fetchInputs(ctx context.Context, id jobs.ID) error {
	t, found, err := q.store.Task(ctx, id)
	if err != nil || !found || t.Phase != jobs.Over || !t.Due.IsZero() {
		return err
	}
	row, err := q.store.Version(ctx, id)
	if err != nil || row == nil || row.Brief == nil || row.Job.Rank != jobs.Failed || row.Job.Missing || !jobs.Sees(ctx, row.Job) {
		return err
	}
	var inputs []jobs.Upload
	for _, c := range row.Brief.Inputs() {
		body, err := q.pair.Content(ctx, id, c)
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the retry says so
		}
		if err != nil {
			return jobs.Errorf(jobs.CodeUnavailable, "the input of job %s is not on this node and may be on the other one: %s", id, q.pair.Unasked()).Retry(time.Second)
		}
		u, err := q.store.Upload(ctx, body, c.Size)
		_ = body.Close() // it was only read
		if err != nil {
			return err
		}
		defer u.Release()
		if u.Content() != c {
			return jobs.Errorf(jobs.CodeUnavailable, "the input of job %s came damaged from the other node: try again", id).Retry(time.Second)
		}
		inputs = append(inputs, u)
	}
	return q.store.KeepInputs(ctx, id, inputs)
}
