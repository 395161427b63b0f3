package hashjobs

import (
	"context"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/quarantine"
	"workmanager/node/service/verify"
	"workmanager/web/api"
)

const (
	// sweptTopic asks whether the peer has swept its jobs. The argument is a sweptQuery, and the reply is the head of
	// the peer's feed.
	sweptTopic = "swept"
	// confirmInterval is how often the peer is asked, until it confirms.
	confirmInterval = 200 * time.Millisecond
)

// sweptQuery has the checksum of the caller's quarantines, and the head of its feed after its sweep.
type sweptQuery struct {
	Sum  quarantine.Sum `json:"sum"`
	Head jobs.LSeq      `json:"head"`
}

// auditor runs the verifier, and agrees on quarantines with the peer.
type auditor struct {
	*deps
	verifier *verify.Verifier
}

// Verify recomputes a sample of the workers' results, and has the peer confirm sweeps, until ctx is done.
func (a *auditor) Verify(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		for ctxtime.Sleep(ctx, confirmInterval) == nil {
			if err := a.confirmSweep(ctx); err != nil {
				a.log.Debug("cannot end the sweep; will retry", "err", err)
			}
		}
	})
	return a.verifier.Run(ctx)
}

// Quarantines returns the quarantine records and their checksum.
func (a *auditor) Quarantines() ([]quarantine.Record, quarantine.Sum) {
	return a.verifier.Quarantines()
}

func (a *auditor) TakeQuarantines(ctx context.Context, rows []quarantine.Record) error {
	return a.verifier.TakeQuarantines(ctx, rows)
}

func (a *auditor) QuarantineList(ctx context.Context) (api.QuarantineList, error) {
	return a.verifier.QuarantineList(ctx)
}

// OrderQuarantine adds or lifts a quarantine. A change must follow the latest one to win the merge, so a node that is
// behind first gets the peer's quarantines, which do not wait for the feed.
func (a *auditor) OrderQuarantine(ctx context.Context, do, worker, by, reason string) error {
	if behind := a.pair.Behind(); behind != nil {
		if isShared, err := a.pair.ShareQuarantines(ctx); err != nil || !isShared {
			return behind
		}
	}
	return a.verifier.OrderQuarantine(ctx, do, worker, by, reason)
}

// confirmSweep ends a sweep once both nodes have swept their jobs, and have read each other's rows since. No job
// with a quarantined worker's progress can then be in flight.
func (a *auditor) confirmSweep(ctx context.Context) error {
	_, sum := a.Quarantines()
	if !a.verifier.IsSweeping() || !a.verifier.HasSwept(sum) {
		return nil
	}
	if a.pair.Paired() && !a.hasPeerSwept(ctx, sum) {
		return nil
	}
	return a.verifier.EndSweep(ctx, sum)
}

func (a *auditor) hasPeerSwept(ctx context.Context, sum quarantine.Sum) bool {
	head, err := queryPeer[jobs.LSeq](ctx, a.pair, statsTimeout, sweptTopic, sweptQuery{sum, a.store.JobTable.Head()})
	return err == nil && a.awaitWholeFeed(ctx, head)
}

func (a *auditor) serveSwept(ctx context.Context, query sweptQuery) (jobs.LSeq, error) {
	if !a.verifier.HasSwept(query.Sum) || !a.awaitWholeFeed(ctx, query.Head) {
		return 0, jobs.Errorf(jobs.CodeUnavailable, "the quarantine is not enforced yet")
	}
	return a.store.JobTable.Head(), nil
}

// awaitWholeFeed waits briefly for the peer's feed up to head, and reports whether no row is unread. A row that has
// changed again is beyond head.
func (a *auditor) awaitWholeFeed(ctx context.Context, head jobs.LSeq) bool {
	if !a.pair.ReadTo(ctx, head) {
		return false
	}
	c := a.store.Replica.Reading().Cursor
	return c.At >= c.SeenHead && !c.Refilling()
}
