package hashjobs

import (
	"context"
	"fmt"
	"time"

	"workmanager/jobs"
)

// A running hash job stays at its home. If its worker reports to the other node, as it does after a restart of the
// node that granted the lease, that node forwards the report.

// checkRungs refers a worker to the peer if this node is behind, and may lack the rungs that precede the reported
// ones. A row drops rungs that follow a gap, and a running worker does not send them again.
func (l *leaser) checkRungs(batch []jobs.Report) error {
	for i := range batch {
		r := &batch[i]
		continuesRungs := r.Kind == jobs.ReportProgress && r.RungsFrom > 0 && len(r.Rungs) > 0
		if continuesRungs && r.Fence.Boot != l.store.JobTable.Boot() {
			return l.pair.Behind()
		}
	}
	return nil
}

// ReportHere applies the reports that the peer has forwarded. See sync.HashQueue.
func (l *leaser) ReportHere(ctx context.Context, w jobs.Worker, batch []jobs.Report) ([]jobs.Verdict, error) {
	return l.report(ctx, time.Time{}, w, batch) // without time to ask the peer in turn
}

// forward sends the reports on the peer's jobs to the peer, and returns its verdicts by index in the batch. It returns
// none if the peer has not responded by the deadline.
func (l *leaser) forward(ctx context.Context, deadline time.Time, w jobs.Worker, batch []jobs.Report) (map[int]jobs.Verdict, error) {
	if w.Instance == "" || sharedLoad(l.pair).Heads == nil || l.verifier.Quarantined(w) != nil {
		return nil, nil
	}

	indexes, err := l.reportsForPeer(ctx, batch)
	if err != nil || len(indexes) == 0 {
		return nil, err
	}

	theirs := make([]jobs.Report, len(indexes))
	for n, i := range indexes {
		theirs[n] = batch[i]
	}

	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	got, err := l.pair.Forward(ctx, w, theirs)
	if err != nil {
		l.log.Debug("cannot forward reports to the peer; applying them here", "worker", w.Key(), "err", err)
		return nil, nil
	}

	verdicts := map[int]jobs.Verdict{}
	l.mu.Lock()
	defer l.mu.Unlock()
	for n, i := range indexes {
		// A lease may have continued here after its job moved (see applyCommit). It ends once the new home keeps it.
		if r := &batch[i]; l.table.Holds(r.LeaseRef) {
			if got[n] != jobs.Kept || l.table.Owns(r.ID) {
				continue
			}
			l.table.Remove(r.ID)
		}
		verdicts[i] = got[n]
	}
	return verdicts, nil
}

// reportsForPeer returns the indexes of the reports on open jobs of the peer, and on jobs that have not arrived yet.
func (l *leaser) reportsForPeer(ctx context.Context, batch []jobs.Report) ([]int, error) {
	var unknown, theirs []int
	l.mu.Lock()
	for i := range batch {
		if !l.table.Owns(batch[i].ID) {
			unknown = append(unknown, i)
		}
	}
	l.mu.Unlock()

	for _, i := range unknown {
		j, found, err := l.store.JobTable.Job(ctx, batch[i].ID)
		if err != nil {
			return nil, fmt.Errorf("read job %s: %w", batch[i].ID, err)
		}
		isOpenAtPeer := !j.Ended() && j.Home != l.node
		if !found || isOpenAtPeer {
			theirs = append(theirs, i)
		}
	}
	return theirs, nil
}
