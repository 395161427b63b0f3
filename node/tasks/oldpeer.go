package tasks

import "context"

// peerSupportsHeartbeats reports whether the peer's status report, valid for peerReportTTL, announces support for
// heartbeats, which 0.2.0 and older lack. A stale report is fetched again if the peer has program jobs (KeepsContents).
func (rs *Runs) peerSupportsHeartbeats(ctx context.Context) bool {
	announced := func() (takes, isFresh bool) {
		report, receivedAt := rs.peer.lastReport()
		return report.TakesRuns, rs.now().Sub(receivedAt).Abs() <= peerReportTTL
	}
	takes, isFresh := announced()
	if keeps, _ := rs.pair.KeepsContents(); !isFresh && keeps && rs.exchange(ctx) == nil {
		takes, isFresh = announced()
	}
	return takes && isFresh
}
