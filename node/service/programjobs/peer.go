package programjobs

import (
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/space"
	peersync "workmanager/sync"
)

// peerView holds the peer's last report. It is safe for concurrent use.
type peerView struct {
	now func() time.Time

	mu         sync.Mutex        // guards the rest; no other lock is taken under it
	report     peersync.Dispatch // its slices are replaced, never changed
	receivedAt time.Time
}

func newPeerView(cfg *Config) *peerView {
	return &peerView{now: cfg.Now}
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
