package tasks

import (
	"slices"
	"time"

	"workmanager/jobs"
)

// peerFeature is something that both nodes must support before either stores it.
type peerFeature struct {
	name        string
	isSupported bool // by the release that the peer has reported
	isKnown     bool // the peer has reported its release since this node started
	wasAgreed   bool // before this node started
}

// checkPeerRelease returns an error unless the peer is known to support program jobs, and all that the
// batch uses. A node that has stored a feature accepts no peer without it.
func (t *Tasks) checkPeerRelease(batch []jobs.Order) error {
	if !t.pair.Paired() {
		return nil
	}
	s := t.cfg.Store
	programs := peerFeature{name: "program jobs", wasAgreed: s.PeerKeepsContents() || s.HasProgramJobs()}
	programs.isSupported, programs.isKnown = t.pair.KeepsContents()
	if err := t.checkFeature(programs); err != nil {
		return err
	}
	now := s.LeaseTime()
	if !slices.ContainsFunc(batch, func(o jobs.Order) bool { return jobs.NeedsSchedules(o.Action.Kind, o.StartAfter(now), o.MaxBackoff) }) {
		return nil
	}
	schedules := peerFeature{name: "delayed jobs, max_backoff and limits", wasAgreed: s.PeerKeepsSchedules() || s.HasSchedules()}
	schedules.isSupported, schedules.isKnown = t.pair.KeepsSchedules()
	return t.checkFeature(schedules)
}

func (t *Tasks) checkFeature(f peerFeature) error {
	peer := t.cfg.Store.Reading().Peer
	switch {
	case f.isSupported, !f.isKnown && f.wasAgreed:
		return nil
	case peer == "":
		return jobs.Errorf(jobs.CodeUnavailable, "cannot accept %s until the peer has reported its release: %s", f.name, t.pair.Unasked()).Retry(time.Second)
	case !f.isKnown: // as after a start with an empty disk: the peer's name is stored before its release
		return jobs.Errorf(jobs.CodeUnavailable, "cannot accept %[1]s until node %[2]s has reported its release: %[3]s; if that release lacks %[1]s, upgrade the peer first", f.name, peer, t.pair.Unasked()).Retry(time.Second)
	}
	return jobs.Errorf(jobs.CodeUnavailable, "node %s was last seen with a release that lacks %s: upgrade the peer first", peer, f.name).Retry(time.Minute)
}
