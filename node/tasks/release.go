package tasks

import (
	"time"

	"workmanager/jobs"
)

// checkPeerRelease returns an error unless the peer is known to support program jobs, and all that the
// batch uses. A node that has stored a feature accepts no peer without it.
func (t *Tasks) checkPeerRelease(batch []jobs.Order) error {
	if !t.pair.Paired() {
		return nil
	}
	if err := t.checkPeerProtocol(jobs.ProtoPrograms); err != nil {
		return err
	}
	needed, now := jobs.ProtoPrograms, t.cfg.Store.LeaseTime()
	for i := range batch {
		o := &batch[i]
		needed = max(needed, jobs.NeededProtocol(o.Action.Kind, o.StartAfter(now), o.MaxBackoff, o.Group))
	}
	return t.checkPeerProtocol(needed)
}

func (t *Tasks) checkPeerProtocol(needed int) error {
	reported := t.pair.PeerProtocol()
	isKnown := reported > 0
	wasAgreed := !isKnown && t.agreedProtocol() >= needed
	if reported >= needed || wasAgreed {
		return nil
	}
	peer, features := t.cfg.Store.Reading().Peer, jobs.ProtocolFeatures(needed)
	switch {
	case peer == "":
		return jobs.Errorf(jobs.CodeUnavailable, "cannot accept %s until the peer has reported its release: %s", features, t.pair.Unasked()).Retry(time.Second)
	case !isKnown: // as after a start with an empty disk: the peer's name is stored before its release
		return jobs.Errorf(jobs.CodeUnavailable, "cannot accept %[1]s until node %[2]s has reported its release: %[3]s; if that release lacks %[1]s, upgrade the peer first", features, peer, t.pair.Unasked()).Retry(time.Second)
	}
	return jobs.Errorf(jobs.CodeUnavailable, "node %s was last seen with a release that lacks %s: upgrade the peer first", peer, features).Retry(time.Minute)
}

// agreedProtocol returns the version that the peer is known to support from before this node's start.
func (t *Tasks) agreedProtocol() int {
	s := t.cfg.Store
	agreed := max(s.PeerProtocol(), s.NeededProtocol())
	if s.HasProgramJobs() {
		return max(agreed, jobs.ProtoPrograms)
	}
	return agreed
}
