package hashjobs

import (
	"context"
	"time"

	"workmanager/jobs"
)

// Place is the position of a waiting job.
type Place struct {
	Blocked bool    // this node does not lease jobs yet
	Ahead   int     // jobs ahead in the queue
	AtLeast bool    // Ahead is a lower bound
	Work    float64 // remaining iterations of the jobs ahead, or 0 if unknown
}

// maxAhead bounds Place.Ahead for a job outside the lease table.
const maxAhead = 10_000

// Place returns the position of a queued job among the waiting jobs of both nodes, or of its home while they are
// disconnected.
func (l *leaser) Place(ctx context.Context, j jobs.Job) (Place, error) {
	query := placeQuery{j.ID, j.Priority, j.CreatedAt, j.Remaining()}
	isConnected := l.pair.Connected()
	if !isConnected && j.Home != l.node {
		return l.placeOnDisk(ctx, j, 0)
	}
	p, err := l.placeHere(ctx, query)
	if err != nil || !isConnected {
		return p, err
	}
	theirs, err := queryPeer[Place](ctx, l.pair, statsTimeout, placeTopic, query)
	if err != nil { // the peer is slow; assume that it has leased its first jobs
		peer := l.pair.Peer()
		j.Home = peer.Node
		theirs, err = l.placeOnDisk(ctx, j, int(peer.Load.Leased))
	}
	sum := Place{Blocked: p.Blocked, Ahead: p.Ahead + theirs.Ahead, AtLeast: p.AtLeast || theirs.AtLeast}
	if p.hasWork() && theirs.hasWork() {
		sum.Work = p.Work + theirs.Work
	}
	return sum, err
}

// hasWork reports whether p.Work is known.
func (p Place) hasWork() bool { return p.Ahead == 0 || p.Work > 0 }

// placeQuery has the fields of a job that decide its position.
type placeQuery struct {
	ID        jobs.ID
	Priority  uint8
	CreatedAt time.Time
	Remaining uint64
}

// placeHere returns a job's position among the waiting jobs of this node.
func (l *leaser) placeHere(ctx context.Context, query placeQuery) (p Place, err error) {
	// A chain starts with its first iteration done.
	j := jobs.Job{ID: query.ID, Home: l.node, Priority: query.Priority, CreatedAt: query.CreatedAt, Iterations: query.Remaining + 1}
	l.mu.Lock()
	ahead, work := l.table.Place(j)
	leased := l.table.LeasedBefore(j)
	isInMemory := l.table.Has(j.ID) || !l.loader.window.moreOnDisk
	isBlocked := l.leasingBlocked
	l.mu.Unlock()
	p = Place{Ahead: ahead, Work: work.Float()}
	if !isInMemory {
		p, err = l.placeOnDisk(ctx, j, leased)
	}
	p.Blocked = isBlocked
	return p, err
}

// placeOnDisk returns j's position among the rows of its home, given how many of those before j are leased.
func (l *leaser) placeOnDisk(ctx context.Context, j jobs.Job, leased int) (Place, error) {
	n, err := l.store.JobTable.Ahead(ctx, j, maxAhead+leased)
	return Place{Ahead: max(n-leased, 0), AtLeast: n-leased >= maxAhead}, err
}
