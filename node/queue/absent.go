package queue

import (
	"context"
	"time"

	"workmanager/jobs"
)

// A job that this node does not have may be on the peer: submitted there a moment ago, or
// while the two were disconnected. So a node answers "not found" only after its peer has
// confirmed it; while the peer cannot be asked, the answer is unavailable. Every lookup
// that misses a row comes here.

const reasonPeerOnly = "on the peer only, so far"

// peerLookup asks the peer for jobs that this node does not have. It serves one request.
type peerLookup struct {
	q   *Queue
	err error // of the peer: once it fails it is not asked again
}

// find returns the job as the peer has it, or the error for the client.
func (l *peerLookup) find(ctx context.Context, id jobs.ID) (jobs.View, error) {
	if l.err == nil && l.q.pair.Paired() {
		v, found, err := l.q.pair.Find(ctx, id)
		switch {
		case ctx.Err() != nil:
			return jobs.View{}, ctx.Err()
		case err == nil && found && jobs.Sees(ctx, v.Job):
			v.Durability = jobs.Durability{Reason: reasonPeerOnly}
			return v, nil
		}
		l.err = err
	}
	if l.q.pair.Denies(l.err) {
		return jobs.View{}, notFound(id)
	}
	return jobs.View{}, jobs.Errorf(jobs.CodeUnavailable, "job %s is not on this node and may be on the other one: %s", id, l.q.pair.Unasked()).Retry(time.Second)
}

// refuseChange returns the error for a change to a job that this node does not have.
func (l *peerLookup) refuseChange(ctx context.Context, id jobs.ID) error {
	if _, err := l.find(ctx, id); err != nil {
		return err
	}
	return jobs.Errorf(jobs.CodeUnavailable, "job %s is on the peer and not replicated here yet: retry, or call the peer", id).Retry(time.Second)
}

func notFound(id jobs.ID) error {
	return jobs.Errorf(jobs.CodeNotFound, "no job %s: it was never here, or retention has dropped it", id)
}
