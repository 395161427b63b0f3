package client

import (
	"cmp"
	"time"
)

// visitRatio is the time between a busy worker's visits, as a multiple of the last one's duration. The other node may be
// far away or dead.
const visitRatio = 10

// leaseRoute chooses the node that a hash worker asks for jobs. The worker stays with its home while that has jobs. If
// the nodes are apart, it visits the other one in between.
type leaseRoute struct {
	home         string
	visit        string    // if not "", the next call goes there
	nextVisitAt  time.Time // applies only while the home has jobs
	otherHasJobs bool      // at the last visit
}

// next returns the node to ask first, and how long to wait there. No call waits while the other node has jobs.
func (r *leaseRoute) next(wait time.Duration) (string, time.Duration) {
	if r.visit != "" || r.otherHasJobs {
		wait = 0
	}
	return cmp.Or(r.visit, r.home), wait
}

// record takes note of a node's response. other is the peer that it cannot reach, or else the node itself.
func (r *leaseRoute) record(node, other string, hasJobs bool, took time.Duration) {
	if r.visit != "" {
		r.otherHasJobs = hasJobs && node == r.visit
		r.nextVisitAt = time.Now().Add(visitRatio * took)
		r.visit = ""
		return
	}

	r.home = node
	switch {
	case other == node:
		r.otherHasJobs = false
	case !hasJobs && !r.otherHasJobs:
		r.home = other
	case !hasJobs || !time.Now().Before(r.nextVisitAt):
		r.visit = other
	}
}
