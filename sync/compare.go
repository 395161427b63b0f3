package sync

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/sync/wire"
)

// Comparer is the optional part of a store for comparing rows with the peer, and is safe for
// concurrent use.
type Comparer interface {
	// Cuts returns the times at which to split a range. Digest returns one checksum for all compared rows of a range, and
	// Sums one checksum per row. Digest and Sums read at most limit rows and return false if more exist.
	Cuts(ctx context.Context, in replica.Range, every, limit int) ([]int64, error)
	Digest(ctx context.Context, in replica.Range, filter replica.Settled, limit int) (replica.Digest, bool, error)
	Sums(ctx context.Context, in replica.Range, filter replica.Settled, limit int) ([]replica.RowSum, bool, error)
	// Standings returns each row and whether it is missing, damaged or still changing, in the order of ids.
	Standings(ctx context.Context, ids []jobs.ID, filter replica.Settled) ([]replica.Standing, error)
	// Recount corrects the store's counters. Adopt replaces damaged rows with the given rows from the peer.
	// Resend assigns new lseqs to those of the given rows whose lseq is at or below upto, so that the feed carries them again.
	Recount(ctx context.Context) error
	Adopt(ctx context.Context, boot jobs.ID, rows []jobs.Row) ([]jobs.Changed, error)
	Resend(ctx context.Context, ids []jobs.ID, upto jobs.LSeq) (int, error)
}

// CompareStatus is the state of the running or last comparison. The comparing node sends the peer the
// result.
type CompareStatus struct {
	At       time.Time     `json:"at"` // when the comparison ended; zero before the first
	Took     time.Duration `json:"took"`
	Rows     int64         `json:"rows"`
	Ranges   int64         `json:"ranges"`
	Differed int64         `json:"differed"` // ranges that differed
	Repaired int64         `json:"repaired"` // rows repaired on either node
	Alarms   int64         `json:"alarms"`   // rows that were damaged, or that differ again after a repair
	Running  bool          `json:"-"`
	Err      string        `json:"-"` // why the comparison failed
}

// compareRest is the least wait between two comparisons, as a multiple of the time that the first one worked.
const compareRest = 20

// repairer compares this node's rows with the peer's, and repairs those that differ.
type repairer struct {
	interval time.Duration
	me       wire.Identity
	core     *core
	net      *transport
	store    Store
	host     Host
	mon      *monitor
	now      func() time.Time

	mu          sync.Mutex    // guards the rest
	total       CompareStatus // totals of all comparisons since the node started
	last        CompareStatus
	peerEpoch   compareKey       // as last seen; a change abandons the comparison in progress
	due         time.Time        // when the next comparison starts, or a paused one resumes
	rest        time.Duration    // the least wait after the last comparison
	busy        bool             // a time slice is running, and has exclusive use of active
	active      *comparison      // the comparison in progress, or nil
	repairedIDs map[jobs.ID]bool // rows that the last finished comparison repaired
}

// compareKey changes when the peer restarts or its cursor is reset.
type compareKey struct {
	boot   jobs.ID // the peer's boot
	resets int64
}

// addStatus adds the state and the counters of the comparisons to p.
func (rp *repairer) addStatus(p *Peer) {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	p.Compare = rp.last
	p.Compare.Running = rp.active != nil
	p.Counters.Compared = rp.total.Ranges
	p.Counters.Differed = rp.total.Differed
	p.Counters.Repaired = rp.total.Repaired
	p.Counters.Alarms = rp.total.Alarms
}

// whyNotComparable returns why the two nodes cannot be compared now, or "" if they can. It also returns the peer's
// identity at that moment.
func (co *core) whyNotComparable(r jobs.Reading) (why string, peer wire.Identity) {
	co.mu.Lock()
	defer co.mu.Unlock()
	s := &co.state
	switch {
	case s.session < SessionCatchup:
		why = notConnected
	case !s.complete || !s.peerComplete || r.Amnesia || r.Cursor.Refilling() || s.peerCursor.Refilling() || s.peerCursor.Boot == (jobs.ID{}):
		why = "some jobs are not replicated yet"
	}
	return why, co.peer.hello.Identity
}

// notConnected is the reason that whyNotComparable gives for disconnected nodes. The condition may be brief, so it does not
// abandon a comparison.
const notConnected = "the nodes are not connected"

// comparableRows returns a filter for the rows to compare: those that the peer has confirmed, and that have not changed
// for the duration "age". The filter uses the later of this node's floor and the argument floor (in Unix microseconds).
// The second result is false if this node has run for less than that duration.
func (co *core) comparableRows(now time.Time, age time.Duration, floor int64) (replica.Settled, bool) {
	mine, _ := co.store.Floor()
	co.mu.Lock()
	defer co.mu.Unlock()
	isOldEnough := now.Add(-age) // rows that have not changed since this time are old enough
	if len(co.headHistory.list) == 0 || co.headHistory.list[0].at.After(isOldEnough) {
		return replica.Settled{}, false
	}
	filter := replica.Settled{Upto: min(co.headHistory.before(isOldEnough), co.state.peerCursor.At), Floor: mine}
	if from := co.out.peerParkedFrom; from > 0 { // later rows may differ until their blobs arrive
		filter.Upto = min(filter.Upto, from-1)
	}
	if requested := time.UnixMicro(floor).UTC(); floor > 0 && requested.After(mine) {
		filter.Floor = requested
	}
	return filter, true
}

// compareRound runs one time slice of a comparison over HTTP, if one is due.
func (rp *repairer) compareRound(ctx context.Context) error {
	return rp.Compare(ctx, func(ctx context.Context, call SummaryCall) (SummaryReply, error) {
		var reply SummaryReply
		err := rp.net.call(ctx, summaryTimeout, http.MethodPost, "/peer/summary", call, &reply)
		return reply, err
	})
}

// Compare runs one time slice of a due or running comparison, if this node's name sorts first. ask sends a call to the
// peer. An error ends the comparison; the next is due after a delay.
func (rp *repairer) Compare(ctx context.Context, ask func(context.Context, SummaryCall) (SummaryReply, error)) error {
	rows, ok := rp.store.(Comparer)
	r := rp.store.Reading()
	if !ok || rp.interval <= 0 || r.Peer <= rp.me.Node {
		return nil
	}

	now := rp.now()
	age := min(settledAge, rp.interval)
	walk := rp.claimComparison(now, age, r)
	if walk == nil {
		return nil
	}

	walk.rows, walk.send = rows, ask
	ended, err := walk.runSlice(ctx)
	if err == nil { // a timeout is not work
		walk.worked += max(rp.now().Sub(now), 0)
	}

	return rp.finishSlice(ctx, walk, ended, err)
}

// claimComparison returns the comparison to continue, nil if there is none. A caller
// that gets one must call finishSlice.
func (rp *repairer) claimComparison(now time.Time, age time.Duration, r jobs.Reading) *comparison {
	_, isOldEnough := rp.core.comparableRows(now, age, 0)
	why, peer := rp.core.whyNotComparable(r)

	rp.mu.Lock()
	defer rp.mu.Unlock()
	if rp.busy {
		return nil
	}

	if why == "" && peer.Schema != rp.me.Schema {
		why = "the nodes run different releases"
	}
	switch {
	case why == notConnected:
		return nil
	case why != "":
		rp.abandon(why)
		rp.peerEpoch = compareKey{} // the cursor may have been reset, so wait afterwards as if the peer had restarted
		return nil
	}

	if key := (compareKey{peer.Boot, rp.mon.count.resets.Load()}); key != rp.peerEpoch {
		rp.abandon("the peer has restarted")
		rp.peerEpoch, rp.due = key, now.Add(age) // wait until the resent rows are old enough to compare
	}
	if rp.due.Sub(now) > max(rp.interval, age, compareRetry, rp.rest) { // the clock was set back
		rp.due = now
	}

	isRunning := rp.active != nil && !rp.active.began.IsZero() // began is zero while the comparison is paused
	isDue := isOldEnough && !now.Before(rp.due)
	if !isRunning && !isDue {
		return nil
	}

	if rp.active == nil {
		rp.active = &comparison{rp: rp, age: age, boot: peer.Boot, bounds: []int64{math.MinInt64}, repairedIDs: map[jobs.ID]bool{}}
	}
	if rp.active.began.IsZero() {
		rp.active.began = now
	}
	rp.busy = true
	return rp.active
}

// abandon ends a comparison that cannot continue; mu is held.
func (rp *repairer) abandon(why string) {
	if rp.active != nil {
		rp.active, rp.last.Err = nil, why
	}
}

// finishSlice records the outcome of a time slice.
func (rp *repairer) finishSlice(ctx context.Context, w *comparison, ended bool, err error) error {
	now := rp.now()
	if err == nil && ended {
		w.status.At, w.status.Took = now, w.status.Took+now.Sub(w.began)
		// The peer uses this call only to update its CompareStatus and counters.
		if _, err := w.callPeer(ctx, SummaryCall{Ended: &w.status}); err != nil {
			rp.mon.log.Debug("result of a comparison not sent to the peer", "err", err)
		}
	}

	rp.mu.Lock()
	defer rp.mu.Unlock()
	rp.busy = false
	rp.countCompared(w.status, w.counted)
	w.counted = w.status
	rp.rest = compareRest * w.worked

	refused, isRefusal := errors.AsType[*wire.Refusal](err)
	switch {
	case errors.Is(err, ErrNoPeer), isRefusal && refused.Code != wire.RefusedMalformed: // the comparison resumes later
		w.pause(now)
		rp.last.Err, rp.due = err.Error(), now.Add(min(rp.interval, compareRetry))
	case err != nil:
		rp.abandon(err.Error())
		retry := min(rp.interval, compareRetry)
		rp.due = now.Add(max(retry, rp.rest))
		return fmt.Errorf("compare rows: %w", err)
	case ended:
		rp.last = w.status
		rp.active = nil
		rp.repairedIDs = w.repairedIDs
		rp.due = now.Add(max(rp.interval, rp.rest))
		if s := w.status; s.Differed > 0 {
			rp.mon.log.Warn("the two nodes held different rows", "ranges", s.Differed, "rows", s.Repaired, "alarms", s.Alarms)
		}
	case w.isAtRepairLimit():
		w.pause(now)
		w.repairs, rp.due = 0, now.Add(w.age)
	}

	return nil
}

// countCompared adds the difference between the status s and the earlier status "was" to the totals; mu is held.
func (rp *repairer) countCompared(s, was CompareStatus) {
	rp.total.Ranges += s.Ranges - was.Ranges
	rp.total.Differed += s.Differed - was.Differed
	rp.total.Repaired += s.Repaired - was.Repaired
	rp.total.Alarms += s.Alarms - was.Alarms
}
