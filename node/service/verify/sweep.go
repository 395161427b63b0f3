package verify

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/quarantine"
	"workmanager/jobs/store"
)

// A row does not record who computed its checkpoint. Only the lease table of the job's home knows that, until the job
// moves or the node restarts. So each node sweeps its own stored jobs once when it learns of a quarantine, and restarts
// the chains with an unknown author. The peer may learn of the quarantine much later. Until it confirms its own sweep,
// the store drops the progress that comes from it, and no lease is adopted.

// sweeps counts the new quarantines that have passed each step, in order. Verifier.mu guards it.
type sweeps struct {
	learned, revoked, swept, confirmed int
	confirmedAt                        time.Time
}

// resumeSweep loads the stage of the latest sweep, and completes this node's part.
func (v *Verifier) resumeSweep(ctx context.Context) error {
	stage, since, err := v.replica.SweepStage(ctx)
	if err != nil {
		return err
	}
	switch stage {
	case store.SweepNone:
		err = v.sweepAfterUpgrade(ctx)
	case store.SweepDone:
		v.sweeps.confirmedAt = since
	case store.SweepPeer:
		v.sweeps = sweeps{learned: 1, revoked: 1, swept: 1}
	case store.SweepLocal:
		v.sweeps = sweeps{learned: 1, revoked: 1}
		err = v.Save(ctx)
	}
	if err != nil { // a node must start even if its disk is full
		v.log.Warn("cannot discard the progress of quarantined workers; will retry", "err", err)
	}
	return nil
}

// sweepAfterUpgrade sweeps the jobs that predate a quarantine under 0.9.0, which did not sweep.
func (v *Verifier) sweepAfterUpgrade(ctx context.Context) error {
	if len(v.rows) == 0 {
		return nil
	}
	if err := v.host.Sweep(ctx, func(j jobs.Job) bool { return v.PredatesQuarantine(j.CreatedAt) }); err != nil {
		return err
	}
	return v.replica.SetSweepStage(ctx, store.SweepDone)
}

// sweep sweeps this node's jobs, if that was due at s. The quarantines must be committed. The caller holds saveMu.
func (v *Verifier) sweep(ctx context.Context, s sweeps) error {
	if s.swept == s.revoked {
		return nil
	}
	if err := v.host.Sweep(ctx, func(jobs.Job) bool { return true }); err != nil {
		return err
	}
	if v.peer.Paired() {
		return v.advanceSweep(ctx, store.SweepPeer, s.revoked)
	}
	return v.advanceSweep(ctx, store.SweepDone, s.revoked)
}

// advanceSweep records that the first n quarantines have reached a stage. The caller holds saveMu.
func (v *Verifier) advanceSweep(ctx context.Context, stage store.SweepStage, n int) error {
	if err := v.replica.SetSweepStage(ctx, stage); err != nil {
		return err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.sweeps.swept = n
	if stage == store.SweepDone {
		v.sweeps.confirmed, v.sweeps.confirmedAt = n, v.now()
	}
	return nil
}

// IsSweeping reports whether either node may still have progress of a quarantined worker.
func (v *Verifier) IsSweeping() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.sweeps.confirmed < v.sweeps.learned
}

// HasSwept reports whether this node has the quarantines with this checksum, and has swept its jobs since.
func (v *Verifier) HasSwept(sum quarantine.Sum) bool {
	_, own := v.Quarantines()
	v.mu.Lock()
	defer v.mu.Unlock()
	return own == sum && v.sweeps.swept == v.sweeps.learned
}

// EndSweep records that the peer has swept its jobs too, unless the quarantines no longer have this checksum.
func (v *Verifier) EndSweep(ctx context.Context, sum quarantine.Sum) error {
	v.saveMu.Lock()
	defer v.saveMu.Unlock()
	if !v.HasSwept(sum) {
		return nil
	}
	return v.advanceSweep(ctx, store.SweepDone, v.sweeps.swept) // swept changes only under saveMu
}

// PredatesQuarantine reports whether t is before the latest quarantine took effect at both nodes.
func (v *Verifier) PredatesQuarantine(t time.Time) bool {
	if v.IsSweeping() {
		return true
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return !t.After(v.sweeps.confirmedAt) || !t.After(v.lastQuarantine())
}

// lastQuarantine returns when a quarantine last began or was lifted, or zero. The caller holds mu.
func (v *Verifier) lastQuarantine() (last time.Time) {
	for _, q := range v.rows {
		if q.Since.After(last) {
			last = q.Since
		}
	}
	return last
}
