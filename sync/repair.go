package sync

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
	"workmanager/sync/wire"
)

// Two nodes in sync hold the same rows, unless a disk is damaged, a database was edited, or there is a bug. Every
// CompareInterval, and after the peer has restarted or a feed cursor was reset, the node whose name sorts first walks
// through all rows by creation time, range by range, and requests the digest of each range from the peer. A range that
// differs is split until few rows are left, which are compared individually:
//
//   - a row whose columns do not match its hash is damaged: it is replaced by
//     the peer's, unchanged, if that is intact;
//   - otherwise each node that has the row gives it a new lseq, so that the feed
//     sends it again and the other node merges it.
//
// Only rows that are confirmed by the other node and have not changed for a while are compared. A
// difference is looked up by ID before anything is changed, so a row that changed meanwhile costs only
// the lookup. The walk runs in time slices of length compareSlice, one per roundsInterval. A round is the part of a
// walk between two pauses.

const (
	// rangeRows is about how many rows a range has, maxRangesPerCall how many
	// ranges one call covers, and maxSummaryRows how many rows one call may
	// make the peer read.
	rangeRows        = 1024
	maxRangesPerCall = 8
	maxSummaryRows   = 32 * rangeRows
	// leafRows is the most rows that are compared one by one; a larger range is split into splitParts parts.
	leafRows   = 64
	splitParts = 16
	// maxListed bounds the rows listed for one range. Only rows created within the same microsecond can reach it.
	maxListed = 4096
	// maxLookupRows and maxLookupBytes bound the rows of one answer or repair.
	maxLookupRows  = 256
	maxLookupBytes = 400 << 10
	// maxRepairs bounds the rows repaired in one round. At the limit, the comparison pauses until the repaired rows are old
	// enough to compare.
	maxRepairs = 1000
	// maxSuspects bounds the repaired rows that are remembered in order to recognize one that differs again.
	maxSuspects = 16 * maxRepairs

	compareSlice   = 100 * time.Millisecond
	compareRetry   = time.Minute // delay after an error
	summaryTimeout = 10 * time.Second
)

// comparison is a walk through all rows, not safe for concurrent use.
type comparison struct {
	rp   *repairer
	rows Comparer
	send func(context.Context, SummaryCall) (SummaryReply, error)
	age  time.Duration // how long a row must be unchanged to be compared
	boot jobs.ID       // the peer's boot

	began       time.Time     // when this round began; zero while paused
	worked      time.Duration // the total of its time slices
	bounds      []int64       // boundaries of the next ranges; the rows after the last boundary are not split yet
	floor       int64         // the highest floor seen on either node
	status      CompareStatus
	counted     CompareStatus // the part of status already added to repairer.total
	repairs     int           // rows repaired in this round
	repairedIDs map[jobs.ID]bool
	suspects    []suspect
	recounted   [2]bool // whether the job counters were recomputed, on this node and on the peer
}

// suspect is a row that seems to differ, and the start of its range.
type suspect struct {
	id         jobs.ID
	rangeStart int64
}

// pause ends the current round; the walk resumes later.
func (w *comparison) pause(now time.Time) {
	w.status.Took, w.began = w.status.Took+now.Sub(w.began), time.Time{}
}

func (w *comparison) isAtRepairLimit() bool { return w.repairs >= maxRepairs }

// callPeer sends a call to the peer.
func (w *comparison) callPeer(ctx context.Context, call SummaryCall) (SummaryReply, error) {
	call.caller = w.rp.net.caller
	call.Schema = w.rp.me.Schema
	call.Age = w.age.Microseconds()
	mine, _ := w.rp.store.Floor()
	w.floor = max(w.floor, wire.Micros(mine))
	call.Floor = w.floor
	reply, err := w.send(ctx, call)
	if err == nil && reply.Floor < w.floor {
		err = fmt.Errorf("%w: its floor is %d, below %d", errInvalidResponse, reply.Floor, w.floor)
	}
	w.floor = max(w.floor, reply.Floor)
	return reply, err
}

// localFilter returns the filter that selects the rows to compare on this node.
func (w *comparison) localFilter() (replica.Settled, error) {
	filter, ok := w.rp.core.comparableRows(w.rp.now(), w.age, w.floor)
	if !ok {
		return filter, wire.Refusef(wire.RefusedRound, "the clock was set back")
	}
	return filter, nil
}

// runSlice continues the walk for compareSlice. It returns true at the end of the walk.
func (w *comparison) runSlice(ctx context.Context) (bool, error) {
	for began := w.rp.now(); ; {
		if err := w.nextRanges(ctx); err != nil {
			return false, err
		}
		if err := w.compareRanges(ctx, &w.bounds, true); err != nil {
			return false, err
		}
		if err := w.repair(ctx); err != nil {
			return false, err
		}

		if w.bounds[0] == math.MaxInt64 {
			return true, nil
		}
		if spent := w.rp.now().Sub(began); spent >= compareSlice || spent < 0 || w.isAtRepairLimit() {
			return false, nil
		}
	}
}

// nextRanges determines the next ranges, if none are left.
func (w *comparison) nextRanges(ctx context.Context) error {
	last := len(w.bounds) - 1
	if last > 0 {
		return nil
	}
	cuts, err := w.rows.Cuts(ctx, replica.Range{From: w.bounds[last], To: math.MaxInt64}, rangeRows, maxRangesPerCall)
	if err != nil {
		return err
	}
	w.bounds = append(w.bounds, cuts...)
	if len(cuts) < maxRangesPerCall {
		w.bounds = append(w.bounds, math.MaxInt64)
	}
	return nil
}

// compareRanges compares and removes the first ranges of bounds, or splits the first range if too large.
func (w *comparison) compareRanges(ctx context.Context, bounds *[]int64, isTopLevel bool) error {
	batch := (*bounds)[:min(len(*bounds), maxRangesPerCall+1)]
	reply, err := w.callPeer(ctx, SummaryCall{Bounds: batch})
	if err != nil {
		return err
	}

	if len(reply.Cuts) > 0 {
		if err := checkCuts(reply.Cuts, replica.Range{From: batch[0], To: batch[1]}, splitParts); err != nil {
			return err
		}
		*bounds = slices.Insert(slices.Clone(*bounds), 1, reply.Cuts...)
		return nil
	}

	if n := len(reply.Digests); n == 0 || n > len(batch)-1 {
		return fmt.Errorf("%w: %d digests for %d ranges", errInvalidResponse, n, len(batch)-1)
	}

	for i, theirs := range reply.Digests {
		in := replica.Range{From: batch[i], To: batch[i+1]}
		filter, err := w.localFilter()
		if err != nil {
			return err
		}
		mine, _, err := w.rows.Digest(ctx, in, filter, math.MaxInt)
		if err != nil {
			return err
		}

		if isTopLevel {
			w.status.Ranges++
			w.status.Rows += mine.Rows
		}
		if mine != (replica.Digest{Rows: theirs.Rows, Sum: uint64(theirs.Hi)<<32 | uint64(theirs.Lo)}) {
			if err := w.narrowRange(ctx, in, mine.Rows, theirs.Rows); err != nil {
				return err
			}
		}

		*bounds = (*bounds)[1:]
		if w.isAtRepairLimit() {
			return nil
		}
	}

	return nil
}

// checkCuts checks that the cuts returned by the peer ascend, lie inside the range and number at most limit.
func checkCuts(cuts []int64, in replica.Range, limit int) error {
	at := in.From
	for _, c := range cuts {
		if c <= at || c >= in.To {
			return fmt.Errorf("%w: a cut at %d of %d to %d", errInvalidResponse, c, in.From, in.To)
		}
		at = c
	}
	if len(cuts) > limit {
		return fmt.Errorf("%w: %d cuts", errInvalidResponse, len(cuts))
	}
	return nil
}

// narrowRange narrows down a range that differs, by splitting it or by comparing it row by row.
func (w *comparison) narrowRange(ctx context.Context, in replica.Range, mine, theirs int64) error {
	if max(mine, theirs) > leafRows {
		cuts, err := w.split(ctx, in, mine >= theirs)
		if err != nil {
			return err
		}
		if len(cuts) > 0 {
			bounds := append(append([]int64{in.From}, cuts...), in.To)
			for len(bounds) > 1 && !w.isAtRepairLimit() {
				if err := w.compareRanges(ctx, &bounds, false); err != nil {
					return err
				}
			}
			return nil
		}
	}

	reply, err := w.callPeer(ctx, SummaryCall{List: &in})
	if err != nil {
		return err
	}
	if len(reply.Sums) > maxListed {
		return fmt.Errorf("%w: %d rows in one range", errInvalidResponse, len(reply.Sums))
	}

	filter, err := w.localFilter()
	if err != nil {
		return err
	}
	localSums, _, err := w.rows.Sums(ctx, in, filter, maxListed)
	if err != nil {
		return err
	}

	sums := make(map[jobs.ID]uint64, len(localSums))
	for _, s := range localSums {
		sums[s.ID] = s.Sum
	}
	for _, s := range reply.Sums {
		if sum, ok := sums[s.ID]; ok && sum == s.Sum {
			delete(sums, s.ID)
		} else {
			sums[s.ID] = s.Sum
		}
	}

	for _, id := range slices.SortedFunc(maps.Keys(sums), func(a, b jobs.ID) int { return slices.Compare(a[:], b[:]) }) {
		w.suspects = append(w.suspects, suspect{id, in.From})
	}

	if len(w.suspects) >= maxLookupRows {
		return w.repair(ctx)
	}
	return nil
}

// split returns where to split a range. The node with more rows in the range chooses the points: this node if isLocal
// is set, and otherwise the peer.
func (w *comparison) split(ctx context.Context, in replica.Range, isLocal bool) ([]int64, error) {
	if isLocal {
		return w.rows.Cuts(ctx, in, 0, splitParts-1)
	}
	reply, err := w.callPeer(ctx, SummaryCall{Cut: &in})
	if err != nil {
		return nil, err
	}
	return reply.Cuts, checkCuts(reply.Cuts, in, splitParts)
}

// repair looks up each suspect on both nodes and repairs those that really differ.
func (w *comparison) repair(ctx context.Context) error {
	differed := map[int64]bool{}
	for len(w.suspects) > 0 && !w.isAtRepairLimit() {
		batch := w.suspects[:min(len(w.suspects), maxLookupRows, maxRepairs-w.repairs)]
		ids := make([]jobs.ID, len(batch))
		for i := range batch {
			ids[i] = batch[i].id
		}

		reply, err := w.callPeer(ctx, SummaryCall{IDs: ids})
		if err != nil {
			return err
		}
		n := len(reply.Standing)
		if n == 0 || n > len(ids) {
			return fmt.Errorf("%w: %d rows, %d requested", errInvalidResponse, n, len(ids))
		}

		filter, err := w.localFilter()
		if err != nil {
			return err
		}
		mine, err := w.rows.Standings(ctx, ids[:n], filter)
		if err != nil {
			return err
		}

		var m pendingRepairs
		for i, peerRow := range reply.Standing {
			theirs, err := peerRow.standing(ids[i])
			if err != nil {
				return err
			}
			if w.planRepair(&m, ids[i], &mine[i], &theirs, filter) {
				differed[batch[i].rangeStart] = true
			}
		}

		if err := w.applyRepairs(ctx, &m, filter); err != nil {
			return err
		}
		w.suspects = w.suspects[n:]
	}

	w.suspects = nil // if the round has reached maxRepairs, the next comparison finds the rest
	w.status.Differed += int64(len(differed))
	return nil
}

// pendingRepairs collects the rows to replace or resend, on this node and on the peer.
type pendingRepairs struct {
	adoptLocal, adoptRemote   []jobs.Row
	resendLocal, resendRemote []jobs.ID
	recount                   [2]bool // whether this node, and whether the peer, has damaged or lost rows
}

// planRepair decides how to repair a row. It returns whether the row differs.
func (w *comparison) planRepair(m *pendingRepairs, id jobs.ID, mine, theirs *replica.Standing, filter replica.Settled) bool {
	for _, s := range []*replica.Standing{mine, theirs} {
		if s.Found && (!s.Settled || !s.Damaged && s.Row.Job.Key().Before(filter.Floor)) {
			return false // the row is changing or about to expire, so the difference is expected
		}
	}
	bothIntact := mine.Found && theirs.Found && !mine.Damaged && !theirs.Damaged
	if !mine.Found && !theirs.Found || bothIntact && mine.Row.Job.Equal(theirs.Row.Job) {
		return false
	}

	rp := w.rp
	w.repairs++

	damage := 0
	for i, s := range []*replica.Standing{mine, theirs} {
		if s.Damaged || !s.Found {
			m.recount[i] = true
		}
		if s.Damaged {
			damage++
			rp.mon.log.Error("row damaged on the disk of a node", "job", id, "node", []string{rp.me.Node, rp.store.Reading().Peer}[i])
		}
	}

	isRepeat := w.repairedIDs[id] || rp.differedBefore(id)
	if isRepeat && damage == 0 {
		rp.mon.log.Error("row differs between the nodes again, after it was repaired", "job", id)
	}
	if isRepeat || damage > 0 {
		w.status.Alarms++
	}
	if len(w.repairedIDs) < maxSuspects {
		w.repairedIDs[id] = true
	}

	switch {
	case mine.Damaged && theirs.Found && !theirs.Damaged:
		m.adoptLocal = append(m.adoptLocal, theirs.Row)
		return true
	case theirs.Damaged && mine.Found && !mine.Damaged:
		m.adoptRemote = append(m.adoptRemote, mine.Row)
		return true
	}

	if mine.Found {
		m.resendLocal = append(m.resendLocal, id)
	}
	if theirs.Found {
		m.resendRemote = append(m.resendRemote, id)
	}
	return true
}

func (rp *repairer) differedBefore(id jobs.ID) bool {
	rp.mu.Lock()
	defer rp.mu.Unlock()
	return rp.repairedIDs[id]
}

// adopt replaces damaged rows by the peer's, notifies the host, and returns how
// many there were.
func (rp *repairer) adopt(ctx context.Context, rows Comparer, boot jobs.ID, theirs []jobs.Row) (int, error) {
	adopted, err := rows.Adopt(ctx, boot, theirs)
	if len(adopted) > 0 {
		rp.host.Arrived(adopted)
	}
	return len(adopted), err
}

// applyRepairs carries out the repairs, on both nodes.
func (w *comparison) applyRepairs(ctx context.Context, m *pendingRepairs, filter replica.Settled) error {
	if m.recount[0] && !w.recounted[0] {
		if err := w.rows.Recount(ctx); err != nil {
			return err
		}
		w.recounted[0] = true
	}

	adopted, err := w.rp.adopt(ctx, w.rows, w.boot, m.adoptLocal)
	if err != nil {
		return err
	}
	sent, err := w.rows.Resend(ctx, m.resendLocal, filter.Upto)
	if err != nil {
		return err
	}
	w.status.Repaired += int64(adopted + sent)

	for rest := m.adoptRemote; ; {
		call := SummaryCall{Recount: m.recount[1] && !w.recounted[1]}
		for size := 0; len(rest) > 0 && size < maxLookupBytes; rest = rest[1:] {
			call.Adopt = append(call.Adopt, wire.AppendRowFields(nil, &rest[0]))
			size += len(call.Adopt[len(call.Adopt)-1])
		}
		if len(rest) == 0 {
			call.Resend = m.resendRemote
		}
		if !call.Recount && len(call.Adopt) == 0 && len(call.Resend) == 0 {
			return nil
		}

		reply, err := w.callPeer(ctx, call)
		if err != nil {
			return err
		}
		w.recounted[1] = w.recounted[1] || call.Recount
		if reply.Repaired < 0 || reply.Repaired > len(call.Adopt)+len(call.Resend) {
			return fmt.Errorf("%w: %d rows repaired of %d", errInvalidResponse, reply.Repaired, len(call.Adopt)+len(call.Resend))
		}

		w.status.Repaired += int64(reply.Repaired)
		if len(rest) == 0 {
			return nil
		}
	}
}
