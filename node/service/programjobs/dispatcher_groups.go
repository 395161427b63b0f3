package programjobs

import (
	"context"
	"maps"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/jobs/store"
)

// One node's copy does not show which job of a group is next: a job may arrive before an earlier one, whose input is
// still in transit. So an ordered job is leased only if both nodes have it ready. The peer's answer is a lookup that
// reserves nothing, and the store checks the phase again when it commits the lease. Two exceptions keep a partition
// from stopping a group: a node skips the query if the peer's feed has stopped, and a node that is not applying its
// peer's changes agrees to every query.

const (
	// The delay before the next query about a job doubles with each refusal.
	minAgreementDelay = 2 * time.Millisecond
	maxAgreementDelay = 500 * time.Millisecond
	// unansweredDelay is the delay after a query that the peer has not answered.
	unansweredDelay = 50 * time.Millisecond
	// maxDisputes is the number of refusals without a reason, about a minute's worth, after which a job starts without the
	// peer's agreement. Otherwise a blob that never arrives, or a clock that is days behind, would stop its group. A
	// refusal has a reason if the peer names an earlier job that must end first; see justifiesRefusal.
	maxDisputes = 128
	// A dispute is forgotten once no worker has asked for its job for disputeTTL.
	disputeTTL        = time.Minute
	maxDisputedGroups = 4096 // bounds a disputeTable
)

// orderedHolder is the Holder of the claims that a node sends for ordered jobs. It makes them repeatable. Such a claim
// leads to no lease if an earlier job of the group arrives meanwhile, as often happens when the peer has just returned.
const orderedHolder = "/ordered"

// groupKey identifies a group.
type groupKey struct{ owner, key string }

func groupOf(j *store.ReadyJob) groupKey { return groupKey{j.Owner, j.Task.Group.Key} }

// dispute records an attempt that is ready at this node, but that the peer has refused as not ready.
type dispute struct {
	attempt     replica.Claim
	kind        string
	refusals    int
	unexplained int // refusals without a reason, since the last with one
	retryAt     time.Time
}

// disputeTable holds the latest dispute of each group. It is safe for concurrent use.
type disputeTable struct {
	mu sync.Mutex // guards of
	of map[groupKey]dispute
}

// wait returns how long to wait before querying the peer about a job.
func (ds *disputeTable) wait(j *store.ReadyJob, now time.Time) time.Duration {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d := ds.of[groupOf(j)]
	wait := d.retryAt.Sub(now)
	isClockSetBack := wait > maxAgreementDelay
	if d.attempt != claimOf(j) || isClockSetBack {
		return 0
	}
	return max(wait, 0)
}

// recordRefusal records a verdict against a job, and returns the delay before the next request. The delay is 0 if
// the job has had maxDisputes refusals without a reason, and so may start without the peer.
func (ds *disputeTable) recordRefusal(j *store.ReadyJob, v verdict, now time.Time) time.Duration {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d, isKnown := ds.of[groupOf(j)]
	if d.attempt != claimOf(j) {
		d = dispute{attempt: claimOf(j), kind: j.Kind}
	}
	if v == refused && d.unexplained == maxDisputes {
		return 0
	}

	if !isKnown && len(ds.of) == maxDisputedGroups {
		for group := range ds.of { // evict an arbitrary group; at worst its next query is sent early
			delete(ds.of, group)
			break
		}
	}

	const maxShift = 10 // large enough for the delay to exceed maxAgreementDelay
	delay := min(minAgreementDelay<<min(d.refusals, maxShift), maxAgreementDelay)
	switch v {
	case unanswered:
		delay = unansweredDelay
	case refusedWithReason:
		d.refusals++
		d.unexplained = 0
	default:
		d.refusals++
		d.unexplained++
	}

	d.retryAt = now.Add(delay)
	ds.of[groupOf(j)] = d
	return delay
}

// endBackoff ends the backoff of a group's disputed job if the peer has refused the job exactly once. It then returns
// the job's kind, and otherwise "".
func (ds *disputeTable) endBackoff(group groupKey, now time.Time) (kind string) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d := ds.of[group]
	if d.refusals != 1 { // repeated refusals were not caused by the latest write
		return ""
	}
	d.retryAt = now
	ds.of[group] = d
	return d.kind
}

func (ds *disputeTable) end(group groupKey) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	delete(ds.of, group)
}

func (ds *disputeTable) prune(now time.Time) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	maps.DeleteFunc(ds.of, func(_ groupKey, d dispute) bool { return now.Sub(d.retryAt).Abs() > disputeTTL })
}

// retryDispute ends the delay of a job's group once the peer has confirmed a write to the job. Most refusals happen
// because a round's query reached the peer before such a write did.
func (d *Dispatcher) retryDispute(written *jobs.Outcome, g jobs.Group) {
	if g.Key == "" || !written.Durability.Both {
		return
	}
	owner := written.Job.Owner
	if kind := d.disputes.endBackoff(groupKey{owner, g.Key}, d.now()); kind != "" {
		d.Ready(kind, owner)
	}
}

// needsAgreement reports whether the peer must have a job ready too.
func (r *round) needsAgreement(j *store.ReadyJob) bool {
	return j.Task.Group.IsOrdered() && r.dispatcher.pair.Paired()
}

func orderQueryOf(j *store.ReadyJob) replica.OrderQuestion {
	return replica.OrderQuestion{ID: j.ID, Attempt: j.Task.Attempt + 1, Owner: j.Owner, Group: j.Task.Group}
}

// hasEarlierJobInTransit reports whether an earlier job of j's group is still arriving from a live peer. Relying on
// the peer to refuse is not enough, since a peer that is behind agrees to everything.
func (d *Dispatcher) hasEarlierJobInTransit(j *store.ReadyJob) bool {
	q := orderQueryOf(j)
	return d.taskTable.HasParkedBefore(&q) && d.isPeerAnswerRequired()
}

// confirmOrderWithPeer queries the peer about all grants (jobs chosen for leasing) that need its agreement, and drops
// those that it refuses. It claims the others at this node, except jobs of limited kinds, which permitGrants claims.
func (r *round) confirmOrderWithPeer(ctx context.Context) {
	d := r.dispatcher
	var questions []replica.OrderQuestion
	var indexes []int
	for i, g := range r.grants {
		if r.needsAgreement(g.Job) {
			questions = append(questions, orderQueryOf(g.Job))
			indexes = append(indexes, i)
		}
	}
	if len(questions) == 0 {
		return
	}

	for k, v := range d.queryPeerOrder(ctx, questions) {
		i := indexes[k]
		j := r.grants[i].Job
		if v != agreed && v != taken {
			if delay := d.disputes.recordRefusal(j, v, d.now()); delay > 0 {
				r.wakeWithin(delay)
				r.drop(i)
				continue
			}
			d.log.Warn("starting a job of a group that the peer has long refused; check replication and the clocks", "job", j.ID, "group", j.Task.Group.Key)
		}

		if v == taken {
			d.Claim([]replica.Claim{claimOf(j)}) // the next round must skip the job
			r.drop(i)
		} else if r.limits.Of(j.Kind) == nil && !d.Claim([]replica.Claim{claimOf(j)})[0] {
			r.drop(i)
		}
		d.disputes.end(groupOf(j))
	}

	r.compact()
}

// dropUnconfirmed is called when the peer is the arbiter, the node that decides claims, and has not answered the round's
// claims. If the peer is alive, it drops the grants of ordered jobs, since the peer may have leased those jobs itself
// after it agreed to their order.
func (r *round) dropUnconfirmed() {
	d := r.dispatcher
	if !d.isPeerAnswerRequired() {
		return
	}
	for i, g := range r.grants {
		if r.needsAgreement(g.Job) {
			d.unclaim(claimOf(g.Job))
			r.wakeWithin(d.disputes.recordRefusal(g.Job, unanswered, d.now())) // back off, or a call that fails immediately would be retried in a tight loop
			r.drop(i)
		}
	}
}
