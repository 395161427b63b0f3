package sync

import "time"

const (
	// maxPause is how long this process may stand still, as under SIGSTOP or heavy swapping, and keep its state. After
	// syncSilenceLimit the peer leases jobs without asking, and the silence may begin a heartbeat before the pause.
	maxPause = syncSilenceLimit - heartbeatInterval
	// maxPauseWhileCutOff replaces maxPause at a node that is cut off. Such a node stops serving for cutOffSilenceLimit
	// to look for its peer again, which would cost more than a shorter pause itself.
	maxPauseWhileCutOff = cutOffSilenceLimit
)

// postpone returns the start of a wait, moved forward by the pause in a gap between two ticks. The result is at most
// now, because the wait may have begun after the pause.
func postpone(start time.Time, gap time.Duration, now time.Time) time.Time {
	return start.Add(min(gap-stepInterval, now.Sub(start)))
}

// setAwakeAt starts the detection of pauses at t, or ends it if t is zero.
func (co *core) setAwakeAt(t time.Time) {
	co.mu.Lock()
	defer co.mu.Unlock()
	co.awakeAt = t
}

// notePause makes the node behind if this process has stood still since the last call, because the peer may have
// decided alone meanwhile. Any goroutine may be the first to wake, so each use of the state calls it; mu is held.
//
// It reads the system's clock, since a simulated clock jumps without a pause.
func (co *core) notePause() {
	if co.awakeAt.IsZero() {
		return
	}
	awakeAt := co.systemNow()
	wallGap := awakeAt.Round(0).Sub(co.awakeAt) // the monotonic clock stops while the machine is suspended
	gap := max(awakeAt.Sub(co.awakeAt), wallGap)
	co.awakeAt = awakeAt
	if gap > suspendThreshold && co.state.committing { // a pause does not count as a stalled commit
		co.feedReader.startedAt = postpone(co.feedReader.startedAt, gap, co.now())
	}

	limit := maxPause
	if co.state.isCutOff {
		limit = maxPauseWhileCutOff
	}
	if gap <= limit || !co.pair.Paired() {
		return
	}

	co.mon.log.Info("this process was paused; catching up with the peer", "for", gap.Round(time.Millisecond))
	now := co.now()
	co.pauses++
	if !co.feedReader.isBehind() {
		co.feedReader.progress = readingAfterPause
	}
	co.feedReader.notBefore = now
	co.feedReader.rejoin = rejoin{}
	if co.state.isCutOff {
		co.state.recheckPeer(now)
	}
	co.state.Tick(now)
	co.refreshNodeState(now)
}

// Pauses returns how often this process has stood still for so long that the peer may have decided alone.
func (co *core) Pauses() int {
	co.mu.Lock()
	defer co.mu.Unlock()
	co.notePause()
	return co.pauses
}
