package commit

import (
	"cmp"
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	peersync "workmanager/sync"
)

// ReasonPeerOnly is the durability reason of a job stored only at the peer.
const ReasonPeerOnly = "not replicated from the peer yet"

// peerLookup queries the peer for jobs missing here, during a request. Such a job may have been
// submitted to the peer a moment ago or during a partition, so the error is "not found" only if the
// peer agrees, and "unavailable" if the peer is unreachable or this node is behind.
type peerLookup struct {
	pair *peersync.Engine
	err  error // the error of the first failed query; once it is set, the peer is not queried again
}

// find returns the peer's view of a job, or the error for the client.
func (l *peerLookup) find(ctx context.Context, id jobs.ID) (jobs.View, error) {
	if l.err == nil && l.pair.Paired() {
		v, found, err := l.pair.Find(ctx, id)
		switch {
		case ctx.Err() != nil:
			return jobs.View{}, ctx.Err()
		case err == nil && found && rights.Sees(ctx, v.Job):
			v.Durability = jobs.Durability{Reason: ReasonPeerOnly}
			return v, nil
		}
		l.err = err
	}
	if l.pair.Denies(l.err) { // the job is on neither node: the peer lacks it too, or there is no peer
		notFound := jobs.Errorf(jobs.CodeNotFound, "no job %s: it never existed, or was deleted after the retention period", id)
		return jobs.View{}, cmp.Or[error](l.pair.Behind(), notFound)
	}
	return jobs.View{}, jobs.Errorf(jobs.CodeUnavailable, "job %s is not on this node and may be on the other one: %s", id, l.pair.Unasked()).Retry(time.Second)
}

// MissingError returns the error for updating a job that this node does not have.
func (c *Committer) MissingError(ctx context.Context, id jobs.ID) error {
	lookup := peerLookup{pair: c.Pair}
	return lookup.updateError(ctx, id)
}

// updateError returns the error for updating a job missing here.
func (l *peerLookup) updateError(ctx context.Context, id jobs.ID) error {
	if _, err := l.find(ctx, id); err != nil {
		return err
	}
	return jobs.Errorf(jobs.CodeUnavailable, "job %s is on the peer and not replicated here yet: try again, or use the peer", id).Retry(time.Second)
}

// RefuseIfBehind returns the error of a node that is behind if a change to the jobs could miss its target: if this node
// lacks one of them, or if mayMiss reports so for its row. A purged row is final, and so never outdated.
func (c *Committer) RefuseIfBehind(ctx context.Context, ids []jobs.ID, mayMiss func(jobs.Job) bool) error {
	behind := c.Pair.Behind()
	if behind == nil {
		return nil
	}
	for _, id := range ids {
		j, found, err := c.Store.JobTable.Job(ctx, id)
		switch {
		case err != nil:
			return err
		case !found, !rights.Sees(ctx, j):
			if err := c.MissingError(ctx, id); jobs.CodeOf(err) == jobs.CodeUnavailable { // it names the exact cause
				return err
			}
			return behind
		case !j.Purged && mayMiss(j):
			return behind
		}
	}
	return nil
}
