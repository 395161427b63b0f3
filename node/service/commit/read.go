package commit

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
)

// Job returns a job from this node or else from the peer. A job that the caller may not see is reported as missing.
// The view of a hash job lacks the lease, which only node/service/hashjobs knows.
func (c *Committer) Job(ctx context.Context, id jobs.ID) (jobs.View, error) {
	row, isParked, err := c.Store.Replica.RowOrParked(ctx, id)
	switch {
	case err != nil:
		return jobs.View{}, err
	case row == nil || !rights.Sees(ctx, row.Job):
	case isParked:
		return c.awaitingBlobsView(row.View(c.Now())), nil
	default:
		return c.localView(ctx, row)
	}
	v, err := (&peerLookup{pair: c.Pair}).find(ctx, id)
	if err == nil && needsBlobs(&v.Job) {
		v = c.awaitingBlobsView(v)
	}
	return v, err
}

// localView returns the view of a job that is stored on this node.
func (c *Committer) localView(ctx context.Context, row *jobs.Row) (jobs.View, error) {
	views := []jobs.View{{Job: row.Job, Done: row.Job.Start().Done, Durability: c.Durability(row)}}
	if err := c.AttachTasks(ctx, views); err != nil {
		return jobs.View{}, err
	}
	v := views[0]
	if v.Rank == jobs.Completed {
		v.Done = v.Iterations
	}
	// The peer reports only the first row whose blobs it lacks, so no program job (Kind is set) in a later row counts
	// as durable on both nodes, although the peer may have its blobs. Query the peer for this job: the job is durable
	// on both if the peer shows the same input hash (V1), state (Rank) and result.
	if v.Kind != "" && !v.Durability.Both && c.Pair.Replicated(row.LSeq).Both && c.Pair.Connected() {
		peerView, found, err := c.Pair.Find(ctx, v.ID)
		if err == nil && found && peerView.V1 == v.V1 && peerView.Rank == v.Rank && peerView.Result == v.Result {
			v.Durability = jobs.Durability{Both: true}
		}
	}
	return v, nil
}

// awaitingBlobsView shows a program job as queued while the blobs are on the peer only. The peer's disk
// may still fail, and a node must never retract a state once shown.
func (c *Committer) awaitingBlobsView(v jobs.View) jobs.View {
	v.Rank, v.Result, v.DoneAt, v.Leased, v.Worker = jobs.Open, jobs.Value{}, time.Time{}, false, ""
	v.Arriving, v.Durability = c.Store.Reading().Peer, jobs.Durability{Reason: ReasonPeerOnly}
	return v
}

// needsBlobs reports whether j is a program job whose state requires an input or an output.
func needsBlobs(j *jobs.Job) bool {
	return j.Kind != "" && !j.Purged && !j.Expired && (j.Rank == jobs.Open || j.Rank == jobs.Completed)
}

// Durability returns whether the peer has a row, and the row's blobs.
func (c *Committer) Durability(row *jobs.Row) jobs.Durability {
	if needsBlobs(&row.Job) {
		return c.Pair.ReplicatedWithBlobs(row.LSeq)
	}
	return c.Pair.Replicated(row.LSeq)
}

// AttachTasks adds the Task (command, attempts and output) and the lease to each program job of a page.
func (c *Committer) AttachTasks(ctx context.Context, page []jobs.View) error {
	var ids []jobs.ID
	for i := range page {
		if page[i].Kind != "" && !page[i].Purged {
			ids = append(ids, page[i].ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	tasks, err := c.Store.TaskTable.Tasks(ctx, ids)
	if err != nil {
		return err
	}
	invocations := c.Store.Browser.Invocations()
	for i := range page {
		if t, ok := tasks[page[i].ID]; ok {
			v := &page[i]
			v.Task, v.Worker, v.Leased = &t, t.Worker, !v.Ended() && t.Phase == jobs.Leased
			v.Attempts = max(v.Attempts, uint32(t.Attempt))
			invocations.Show(v)
			if c.Store.Replica.Parked(v.ID) {
				v.Arriving = c.Store.Reading().Peer
			}
		}
	}
	return nil
}
