package tasks

import (
	"context"
	"maps"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store"
)

// One node's copy does not show which job of a group is next: a job may arrive before an earlier one, whose
// input is still in transit. So an ordered job is leased only if both nodes have it ready. The peer's
// answer is a lookup that reserves nothing, and the store checks the phase again when it commits the lease.
// An unreachable peer agrees to everything, so that a partition stops no group.

const (
	// The delay before the peer is asked about a job again doubles with each refusal.
	minAgreementDelay = 2 * time.Millisecond
	maxAgreementDelay = 500 * time.Millisecond
	// maxDisputes is the number of refusals, about a minute's worth, after which a job starts without the
	// peer. Otherwise a blob that never arrives, or a clock that is days behind, would stop its group.
	maxDisputes = 128
	// A dispute is forgotten once no worker has asked for its job for disputeTTL.
	disputeTTL        = time.Minute
	maxDisputedGroups = 4096
)

// groupKey identifies a group.
type groupKey struct{ owner, key string }

func groupOf(j *store.ReadyJob) groupKey { return groupKey{j.Owner, j.Task.Group.Key} }

// dispute is an attempt that is ready at this node, and was not at the peer.
type dispute struct {
	attempt  jobs.Claim
	kind     string
	refusals int
	retryAt  time.Time
}

// disputeTable holds the latest dispute of each group. It is safe for concurrent use.
type disputeTable struct {
	mu sync.Mutex // guards of
	of map[groupKey]dispute
}

// wait returns how long to wait before asking the peer about a job.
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

// refuse records a refusal of the peer, and returns the delay before the next request. The delay is 0 if
// the job has waited long enough.
func (ds *disputeTable) refuse(j *store.ReadyJob, now time.Time) time.Duration {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d, isKnown := ds.of[groupOf(j)]
	if d.attempt != claimOf(j) {
		d = dispute{attempt: claimOf(j), kind: j.Kind}
	}
	if d.refusals == maxDisputes {
		return 0
	}
	if !isKnown && len(ds.of) == maxDisputedGroups {
		for group := range ds.of { // any will do: it costs one early request
			delete(ds.of, group)
			break
		}
	}
	const maxShift = 10 // exceeds maxAgreementDelay
	delay := min(minAgreementDelay<<min(d.refusals, maxShift), maxAgreementDelay)
	d.refusals++
	d.retryAt = now.Add(delay)
	ds.of[groupOf(j)] = d
	return delay
}

// hasten ends the delay of a group's disputed job, and returns its kind, or "" if there is none.
func (ds *disputeTable) hasten(group groupKey, now time.Time) (kind string) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	d := ds.of[group]
	if d.refusals != 1 { // a longer dispute has another cause than the latest write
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

// retryDispute asks about a job's group again once the peer has confirmed a write to the job. Most
// refusals come from a round that has overtaken such a write.
func (t *Tasks) retryDispute(written *jobs.Outcome, g jobs.Group) {
	if g.Key == "" || !written.Durability.Both {
		return
	}
	owner := written.Job.Owner
	if kind := t.disputes.hasten(groupKey{owner, g.Key}, t.cfg.Now()); kind != "" {
		t.Ready(kind, owner)
	}
}

// needsAgreement reports whether the peer must have a job ready too.
func (r *round) needsAgreement(j *store.ReadyJob) bool {
	return j.Task.Group.IsOrdered() && r.tasks.pair.Paired()
}

// agree asks the peer about all grants that need its agreement, and drops those that it refuses. It claims
// the others at this node, unless permitGrants will.
func (r *round) agree(ctx context.Context) {
	t := r.tasks
	var questions []jobs.Permit
	var indexes []int
	for i, g := range r.grants {
		if r.needsAgreement(g.Job) {
			questions = append(questions, jobs.Permit{ID: g.Job.ID, Use: jobs.ConfirmOrder, Attempt: g.Job.Task.Attempt + 1})
			indexes = append(indexes, i)
		}
	}
	if len(questions) == 0 {
		return
	}
	for k, answer := range t.pair.Admit(ctx, questions, nil) {
		i := indexes[k]
		j := r.grants[i].Job
		if answer == jobs.OutOfOrder {
			if delay := t.disputes.refuse(j, t.cfg.Now()); delay > 0 {
				r.wakeBy(delay)
				r.drop(i)
				continue
			}
			t.cfg.Log.Warn("starting a job of a group that the peer has long refused; check replication and the clocks", "job", j.ID, "group", j.Task.Group.Key)
		}
		t.disputes.end(groupOf(j))
		if answer == jobs.AlreadyTaken {
			t.Claim([]jobs.Claim{claimOf(j)}) // the next round must skip the job
			r.drop(i)
		} else if r.limits.Of(j.Kind) == nil && !t.Claim([]jobs.Claim{claimOf(j)})[0] {
			r.drop(i)
		}
	}
	r.compact()
}

// confirmOrder answers the peer's agree.
func (t *Tasks) confirmOrder(ctx context.Context, questions []jobs.Permit) ([]jobs.Admission, error) {
	answers := make([]jobs.Admission, len(questions))
	if !t.isFollowingPeer() {
		return answers, nil
	}
	ids := make([]jobs.ID, len(questions))
	for i, q := range questions {
		ids[i] = q.ID
	}
	isReady, err := t.cfg.Store.ReadyAttempts(ctx, ids)
	if err != nil {
		return nil, err
	}
	isArbiter := t.pair.IsArbiter()
	for i, q := range questions {
		attempt := jobs.Claim{ID: q.ID, Attempt: q.Attempt}
		switch {
		case isArbiter && t.isClaimed(attempt):
			answers[i] = jobs.AlreadyTaken
		case !isReady[attempt]:
			answers[i] = jobs.OutOfOrder
		}
	}
	return answers, nil
}

// isFollowingPeer reports whether the peer's changes take effect at this node soon. If not, the peer
// decides alone.
func (t *Tasks) isFollowingPeer() bool {
	s := t.cfg.Store
	if !t.pair.Connected() || !t.pair.MayLease() || s.Reading().Cursor.Refilling() {
		return false
	}
	if !s.Parking().Any() {
		return true
	}
	room, err := s.Room()
	return err == nil && room > 0
}
