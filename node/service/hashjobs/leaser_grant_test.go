package hashjobs

import (
	"context"

	"workmanager/jobs"
)

// grant is one round of Lease.
func (q *Queue) grant(w jobs.Worker, c jobs.Capacity) ([]jobs.Lease, <-chan struct{}) {
	g := q.grantInPairOrder(context.Background(), w, c)
	return g.leases, g.more
}
