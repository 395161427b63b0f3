package tasks

import (
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/space"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// peerView holds the peer's last report, and checks which features the peer's release supports. It is safe
// for concurrent use.
type peerView struct {
	replica *store.Replica
	pair    *peersync.Engine
	now     func() time.Time

	mu         sync.Mutex        // guards the rest; no other lock is taken under it
	report     peersync.Dispatch // its slices are replaced, never changed
	receivedAt time.Time
}

func newPeerView(cfg *Config) *peerView {
	return &peerView{replica: cfg.Store.Replica, pair: cfg.Commit.Pair, now: cfg.Now}
}

func (p *peerView) setReport(report peersync.Dispatch) {
	now := p.now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if report.OmitsWorkers { // keep the known list; if its version turns out to differ, the next report includes the list
		report.Workers, report.WorkersVersion = p.report.Workers, p.report.WorkersVersion
	}
	p.report, p.receivedAt = report, now
}

// lastReport returns the peer's last report, however old.
func (p *peerView) lastReport() (_ peersync.Dispatch, receivedAt time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.report, p.receivedAt
}

// offers returns the offers of the peer's workers, or none if the last report has expired.
func (p *peerView) offers(now time.Time) (_ []jobs.WorkerOffer, receivedAt time.Time) {
	report, receivedAt := p.lastReport()
	if now.Sub(receivedAt).Abs() > peerReportTTL {
		return nil, receivedAt
	}
	return report.Workers, receivedAt
}

// reserveSpace subtracts n bytes from the peer's reported free space, if that leaves the margin of why. stored is the
// size of the peer's blobs. The result left excludes the margin.
func (p *peerView) reserveSpace(n, stored int64, why space.Purpose) (left int64, fits bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	left = space.RoomLadder(stored, stored+p.report.Room).Left(why, 0)
	if n > left {
		return left, false
	}
	p.report.Room -= n
	return left - n, true
}

// checkRelease returns an error unless the peer is known to support program jobs, and every feature that the batch
// uses. Once a node has stored a job that uses a feature, it refuses a peer whose release lacks the feature.
func (p *peerView) checkRelease(batch []jobs.Order) error {
	if !p.pair.Paired() {
		return nil
	}
	if err := p.checkProtocol(jobs.ProtoPrograms); err != nil {
		return err
	}
	needed, now := jobs.ProtoPrograms, p.replica.LeaseTime()
	for i := range batch {
		o := &batch[i]
		needed = max(needed, jobs.NeededProtocol(o.Action.Kind, o.StartAfter(now), o.MaxBackoff, o.Group))
	}
	return p.checkProtocol(needed)
}

// supports reports whether the peer is known to support a version of the protocol.
func (p *peerView) supports(version int) bool {
	if reported := p.pair.PeerProtocol(); reported > 0 {
		return reported >= version
	}
	return p.agreedProtocol() >= version
}

func (p *peerView) checkProtocol(needed int) error {
	if p.supports(needed) {
		return nil
	}
	isKnown := p.pair.PeerProtocol() > 0
	peer, features := p.replica.Reading().Peer, jobs.ProtocolFeatures(needed)
	switch {
	case peer == "":
		return jobs.Errorf(jobs.CodeUnavailable, "cannot accept %s until the peer has reported its release: %s", features, p.pair.Unasked()).Retry(time.Second)
	case !isKnown: // this happens after a start with an empty disk: the peer's name is stored before its release
		return jobs.Errorf(jobs.CodeUnavailable, "cannot accept %[1]s until node %[2]s has reported its release: %[3]s; if that release lacks %[1]s, upgrade the peer first", features, peer, p.pair.Unasked()).Retry(time.Second)
	}
	return jobs.Errorf(jobs.CodeUnavailable, "node %s was last seen with a release that lacks %s: upgrade the peer first", peer, features).Retry(time.Minute)
}

// agreedProtocol returns the version that the peer is known to support from before this node's start.
func (p *peerView) agreedProtocol() int {
	s := p.replica
	agreed := max(s.PeerProtocol(), s.NeededProtocol())
	if s.HasProgramJobs() {
		return max(agreed, jobs.ProtoPrograms)
	}
	return agreed
}
