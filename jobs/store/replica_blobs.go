package store

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/replica"
)

// This file fetches and serves blobs. A version of a job from the peer is parked until all its blobs are on this
// node. Rows older than the floor (the retention cutoff) are dropped.

// Parked reports whether a job has a parked version.
func (s *Replica) Parked(id jobs.ID) bool { return s.parked.get(id) != nil }

// ParkedResult reports whether the peer has completed a job whose output is not replicated yet.
func (s *Replica) ParkedResult(id jobs.ID) bool {
	l := s.parked.get(id)
	return l != nil && l.isCompleted
}

// ParkedVersion returns the parked version of a job, or nil, and the next missing blob.
func (s *Replica) ParkedVersion(ctx context.Context, id jobs.ID) (*jobs.Row, jobs.Content, error) {
	l := s.parked.get(id)
	if l == nil {
		return nil, jobs.Content{}, nil
	}
	r, _, err := scanParked(s.lookup(ctx, parkedSQL, id[:]))
	if errors.Is(err, sql.ErrNoRows) {
		return nil, jobs.Content{}, nil
	}
	return &r, jobs.Content{Sum: l.Sum, Size: l.Size}, s.readError("read a job", err)
}

// RowOrParked returns a job's row, or else its parked version, or nil. It looks for the row twice, because a
// concurrent commit may apply a parked version. A commit may also park a row, when the disk has lost one of its blobs.
func (s *Replica) RowOrParked(ctx context.Context, id jobs.ID) (_ *jobs.Row, isParked bool, _ error) {
	if r, found, err := s.Row(ctx, id); found || err != nil {
		return &r, false, err
	}
	// Query the database, because the in-memory index of parked versions is updated only after the commit.
	if r, _, err := scanParked(s.lookup(ctx, parkedSQL, id[:])); !errors.Is(err, sql.ErrNoRows) {
		return &r, true, s.readError("read a job", err)
	}
	if r, found, err := s.Row(ctx, id); found || err != nil {
		return &r, false, err
	}
	return nil, false, nil
}

// Parking summarizes the parked versions: the rows from the peer that wait for their blobs.
func (s *core) Parking() replica.Parking { return s.parked.summary() }

// Wants returns requests for up to limit missing blobs of each size class.
func (s *Replica) Wants(_ context.Context, limit int) ([]replica.Want, error) {
	return s.parked.wants(limit), s.Err()
}

// HasProgramJobs reports whether the store has any program job, applied or parked.
func (s *core) HasProgramJobs() bool {
	return !s.kindList.isEmpty() || s.registryVersion.Load() > 0 || s.Parking().Any()
}

// Room returns the free bytes for outputs, minus the size of the blobs still to be fetched from the peer.
func (s *Blobs) Room() (int64, error) {
	left, _, err := s.files.Room()
	return max(left-s.Parking().Bytes, 0), err
}

// Files returns the directory of the large blobs.
func (s *Blobs) Files() *blobstore.Files { return s.files }

// FileBytes returns the size of the blobs that count against Room.
func (s *Blobs) FileBytes() int64 { return s.files.Bytes() }

// TakesRoom reports whether storing a blob would reduce Room: the blob is not small, and nothing refers to it yet.
func (s *Blobs) TakesRoom(c jobs.Content) (bool, error) {
	if c.Size <= blobstore.SmallBytes {
		return false, nil
	}
	named, err := s.isReferenced(c.Sum)
	return !named, err
}

// Offer returns the blob that the peer requested or, if this node lacks it, the job's current row.
func (s *Replica) Offer(ctx context.Context, want replica.Want) (out replica.Offer, err error) {
	t, _, err := s.task(ctx, want.ID)
	if err != nil {
		return out, err
	}
	if !t.hasDeletedInput(want.Sum) { // another client's file may have the same bytes, which must not be revealed
		out.Body, err = s.blobs.openBlob(ctx, &t, jobs.Content{Sum: want.Sum, Size: want.Size})
		if !errors.Is(err, fs.ErrNotExist) {
			return out, err
		}
	}
	out.Body = nil
	out.Row, err = s.Version(ctx, want.ID)
	return out, err
}

// Got stores the peer's response to a blob request, and returns the rows that changed as a result.
func (s *Replica) Got(ctx context.Context, want replica.Want, o replica.Offer) (changed []jobs.Changed, err error) {
	var held *blobstore.Held
	if o.Body != nil {
		defer o.Body.Close()                  //nolint:errcheck // read-only
		if !s.parked.isReferenced(want.Sum) { // no longer needed
			return nil, nil
		}

		if held, err = s.blobs.files.ReceiveCopy(ctx, io.LimitReader(o.Body, want.Size), want.Size); err != nil {
			return nil, err
		}
		defer held.Release()
		if held.Sum != want.Sum {
			return nil, fmt.Errorf("copy a blob from the peer: %w", blobstore.ErrDamaged)
		}
	}

	err = s.write(ctx, 2, func(w *writer) error {
		from := len(w.rows.changed)
		if held == nil {
			err = w.merge.applyOfferedRow(want, o.Row)
		} else {
			err = w.parked.blobArrived(held)
		}
		if err != nil {
			return err
		}

		if err := w.merge.recheckParked(); err != nil {
			return err
		}
		changed = slices.Clone(w.rows.changed[from:])
		return nil
	})

	return changed, err
}

// blobArrived schedules a recheck of the parked versions waiting for a blob.
func (w *parkedWriter) blobArrived(h *blobstore.Held) error {
	if w.committed.isReferenced(h.Sum) && h.Small != nil {
		if err := w.refs.saveInline(h.Sum, h.Small); err != nil {
			return err
		}
	}
	w.damage.recordReplacement(h.Sum)
	for _, id := range w.committed.waitingFor(h.Sum) {
		w.markForRecheck(id)
	}
	return nil
}

// applyOfferedRow handles the response to a request for a blob that the peer lacks. The argument in is the peer's
// current row of the job, or nil if the peer has none.
func (w *mergeWriter) applyOfferedRow(want replica.Want, in *jobs.Row) error {
	if !w.parked.has(want.ID) {
		return nil
	}
	p, boot, err := w.parked.version(want.ID)
	if err != nil || boot != want.Boot || p.LSeq != want.LSeq { // the request was for another version
		return err
	}
	if in != nil {
		floor, _ := w.retention.Floor()
		return w.receiveTask(*in, boot, floor)
	}
	return w.abandonVersion(&p, boot)
}

// abandonVersion drops a parked version whose blob neither node has. If the job has an applied row, that row stays,
// so an open job is executed again. Otherwise the job is stored as Missing (input lost) until it is resubmitted, unless
// it has ended and is older than the floor.
func (w *mergeWriter) abandonVersion(p *jobs.Row, boot jobs.ID) error {
	if err := w.parked.remove(p.Job.ID); err != nil {
		return err
	}
	_, current, err := w.currentRow(p.Job.ID)
	floor, _ := w.retention.Floor()
	if err != nil || current != nil || p.Job.Ended() && p.Job.Key().Before(floor) {
		return err
	}
	missing := jobs.Row{Job: p.Job.Miss(w.rows.stamp()), Brief: p.Brief.With(0, "")}
	missing.Job.Err = w.blobs.reportLoss(p, boot) + ": submit it again"
	if p.Job.IsObsolete(floor) {
		missing.Job.Err = jobs.ObsoleteReason + ", and " + missing.Job.Err
	}
	return w.insertProgramJob(row{job: missing.Job}, &missing)
}

// abandonParked abandons all parked versions, because the peer was replaced.
func (w *mergeWriter) abandonParked() error {
	for _, id := range w.parked.committed.ids() {
		if !w.parked.has(id) {
			continue
		}
		p, boot, err := w.parked.version(id)
		if err == nil {
			err = w.abandonVersion(&p, boot)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
