package sync

import (
	"errors"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// A peer that is too old is refused, and then serves alone. If this node did the same, both would lease the same jobs.
// So it stays behind and refuses writes while that peer answers, and then waits for the upgraded peer; see AwaitPeer.

// tooOldSilenceLimit is how long a refused peer counts as answering. It spans several of either node's retries.
const tooOldSilenceLimit = 5 * backoffMax

// yieldIfTooOld leaves the jobs to the named node if err refuses it as too old, unless it is a stranger.
func (co *core) yieldIfTooOld(node string, err error) {
	r, ok := errors.AsType[*wire.Refusal](err)
	if !ok || r.Code != wire.RefusedTooOld || !co.pair.Paired() || co.isUnknownNode(node) {
		return
	}

	co.updateState(func(now time.Time) {
		co.peer.tooOld, co.peer.tooOldAt = r.Detail, now
		co.feedReader.progress, co.feedReader.rejoin = readingAfterStart, rejoin{}
		if co.awaitReason == "" {
			co.awaitReason = r.Detail
		}
	})
}

// PeerTooOld returns an error while a peer that is too old answers.
func (v *peerView) PeerTooOld() error {
	now := v.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.tooOldError(now)
}

// tooOldError is PeerTooOld with mu held.
func (v *peerView) tooOldError(now time.Time) error {
	if v.tooOld == "" || now.Sub(v.tooOldAt).Abs() >= tooOldSilenceLimit {
		return nil
	}
	return jobs.Errorf(jobs.CodeUnavailable, "%s", v.tooOld).Retry(tooOldSilenceLimit)
}
