package tasks

import (
	"time"

	"workmanager/jobs"
)

// checkPeerRelease returns an error unless the peer is known to support program jobs. A node with
// program jobs accepts no peer without that support, which the code calls KeepsContents.
func (t *Tasks) checkPeerRelease(_ []jobs.Order) error {
	s := t.cfg.Store
	supports, isKnown := t.pair.KeepsContents()
	switch {
	case !t.pair.Paired(), supports, !isKnown && (s.PeerKeepsContents() || s.HasProgramJobs()):
		return nil
	case s.Reading().Peer == "":
		return jobs.Errorf(jobs.CodeUnavailable, "cannot accept program jobs until the peer has reported its release: %s", t.pair.Unasked()).Retry(time.Second)
	case !isKnown: // as after a start with an empty disk: the peer's name is stored before its release
		return jobs.Errorf(jobs.CodeUnavailable, "cannot accept program jobs until node %s has reported its release: %s; if that release lacks program jobs, upgrade the peer first", s.Reading().Peer, t.pair.Unasked()).Retry(time.Second)
	}
	return jobs.Errorf(jobs.CodeUnavailable, "node %s was last seen with a release that lacks program jobs: upgrade the peer first", s.Reading().Peer).Retry(time.Minute)
}
