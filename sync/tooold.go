package sync

import (
	"context"
	"errors"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/sync/wire"
)

// A peer that is too old is refused, and then serves alone. If this node did the same, both would lease the same jobs.
// So it stays behind and refuses writes while that peer answers, and then waits for the upgraded peer; see AwaitPeer.

// tooOldSilenceLimit is how long a refused peer counts as answering. It spans several of either node's retries.
const tooOldSilenceLimit = 5 * backoffMax

// isTooOld reports whether a node is known to be too old to be the peer.
func (p *pairing) isTooOld(id wire.Identity) bool {
	boot := p.tooOldBoot.Load()
	hasFailedProbe := boot != nil && *boot == id.Boot
	return id.ProtoMax < wire.ProtoMin || hasFailedProbe
}

// probeAge finds out, once per boot of the peer, whether it is too old although it has protocol 6. Such a release lacks
// PullTopic. Without a clear answer, the next hello repeats the probe.
func (f *follower) probeAge(ctx context.Context, addr string, id wire.Identity) {
	if id.ProtoMax != wire.ProtoMin || id.Boot == f.probedBoot {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), queryTimeout) // on a slow link, the reply may time out first
	defer cancel()
	resp, err := f.net.send(ctx, http.MethodPost, f.net.url(addr, "/peer/query"), queryCall{caller: f.net.caller, Topic: PullTopic, Arg: `{"top":0}`})
	if err != nil {
		return
	}
	defer resp.Body.Close() //nolint:errcheck // read-only

	switch resp.StatusCode {
	case http.StatusNotFound:
		f.core.pair.tooOldBoot.Store(&id.Boot)
		f.probedBoot = id.Boot
	case http.StatusOK, http.StatusUnprocessableEntity:
		f.probedBoot = id.Boot
	}
}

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
