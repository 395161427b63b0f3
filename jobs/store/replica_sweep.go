package store

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

const replaceMetaSQL = `INSERT INTO meta (k, v) VALUES (?1, ?2) ON CONFLICT (k) DO UPDATE SET v = ?2`

// SweepStage is how far the sweep after the latest quarantine has come. A sweep restarts the chains whose progress
// may be the quarantined worker's; see package verify. The values are stored.
type SweepStage int

const (
	SweepNone  SweepStage = iota // there was no quarantine, or only under 0.9.0 or earlier
	SweepDone                    // no stored progress is a quarantined worker's
	SweepPeer                    // this node's jobs are swept, but the peer's may not be
	SweepLocal                   // this node's jobs are not swept yet
)

const (
	sweepSQL = `SELECT coalesce((SELECT v FROM meta WHERE k = 'sweep_stage'), 0 /* none */), coalesce((SELECT v FROM meta WHERE k = 'sweep_at'), 0)`

	checkpointedSQL = `SELECT ` + displayColumns + ` FROM jobs WHERE ` + inOpenIndex + ` AND home = ?1 AND ck_done > 0`
)

// SweepStage returns the stage of the latest sweep, and when that stage began.
func (s *Replica) SweepStage(ctx context.Context) (stage SweepStage, since time.Time, err error) {
	var at int64
	err = sqlrows.Each(ctx, s.query, sweepSQL, func(r scanner) error { return r.Scan(&stage, &at) })
	return stage, fromMicros(at), s.readError("read the stage of the sweep", err)
}

// SetSweepStage stores the stage. The commit of a new quarantine resets it to SweepLocal.
func (s *Replica) SetSweepStage(ctx context.Context, stage SweepStage) error {
	return s.write(ctx, 1, func(w *writer) error { return w.merge.setSweepStage(stage) })
}

func (w *mergeWriter) setSweepStage(stage SweepStage) error {
	if err := w.db.exec(replaceMetaSQL, "sweep_stage", int64(stage)); err != nil {
		return err
	}
	return w.db.exec(replaceMetaSQL, "sweep_at", micros(w.opt.Now()))
}

// EachCheckpointed calls f for each open hash job of this node that has a checkpoint.
func (s *JobTable) EachCheckpointed(ctx context.Context, f func(jobs.Job)) error {
	err := sqlrows.Each(ctx, s.query, checkpointedSQL, func(from scanner) error {
		r, err := scanRow(from)
		if err == nil {
			f(r.job)
		}
		return err
	}, s.opt.Node)
	return s.readError("read jobs with a checkpoint", err)
}

// dropUnswept restarts the chain of r if r brings progress from the peer into a job of this node during a sweep.
// r is about to replace old, by a merge or a takeover.
func (w *jobWriter) dropUnswept(old *jobs.Job, r *row) error {
	j := &r.job
	if j.Checkpoint.Done == 0 || j.Home != w.opt.Node {
		return nil
	}
	if old.Home == j.Home && old.Checkpoint == j.Checkpoint {
		return nil
	}
	var stage SweepStage
	if err := w.db.row(sweepSQL).Scan(&stage, new(int64)); err != nil || stage <= SweepDone {
		return err
	}
	w.opt.Log.Warn("progress discarded: the peer may have it from a quarantined worker", "job", j.ID, "iterations", j.Checkpoint.Done-1)
	r.job, _ = j.Distrust()
	r.via = jobs.ID{} // the peer lacks this version
	return nil
}
