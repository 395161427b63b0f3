package store

import (
	"bytes"
	"context"
	"crypto/sha512"
	"database/sql"
	"fmt"
	"slices"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/store/internal/sqlrows"
)

// This file handles a blob that the disk has lost. The SQL table "names" maps each job, by its row
// number n, to the blobs that it references. Some blobs are stored inline: see blobs_inline.go.

func (s *Blobs) findMissingBlobs(ctx context.Context) error {
	onDisk := map[jobs.Value]bool{}
	for sum := range s.files.All() {
		onDisk[sum] = true
	}

	sums, err := sqlrows.Collect(ctx, s.w.db.conn.QueryContext, fileSumsSQL, sqlrows.Column[[]byte], blobstore.SmallBytes)
	if err != nil {
		return fmt.Errorf("list referenced blobs: %w", err)
	}

	for _, sum := range sums {
		if onDisk[jobs.Value(sum)] {
			continue
		}
		if err := s.handleLostBlob(ctx, jobs.Value(sum), 0, false); err != nil {
			return err
		}
	}

	return nil
}

// handleLostBlob handles a blob that was found missing or damaged, and logs the loss. inRow is the number of a row
// that may have its own copy of the blob (see blobs_small.go), which is then checked too, or 0 for none.
func (s *Blobs) handleLostBlob(ctx context.Context, sum jobs.Value, inRow int64, isDamaged bool) error {
	n, err := s.parkOrFailJobs(ctx, sum[:], inRow, isDamaged)
	switch {
	case isDamaged:
		s.opt.Log.Error("an input or output was damaged on this disk, and is deleted", "sha512", sum.String()[:16], "jobs", n, "peer", s.Reading().Peer)
	case n > 0 && err == nil:
		s.opt.Log.Error("an input or output is missing on this disk", "sha512", sum.String()[:16], "jobs", n, "peer", s.Reading().Peer)
	}
	return err
}

// parkOrFailJobs parks the jobs that reference a lost blob, and returns their number. A parked row is set aside until
// the blob is fetched from the peer (see replica_parked.go). Jobs that cannot be parked go to recordBlobLoss.
func (s *Blobs) parkOrFailJobs(ctx context.Context, sum []byte, inRow int64, isDamaged bool) (int, error) {
	n := 0
	err := s.write(ctx, 1, func(w *writer) error {
		n = 0
		if err := w.refs.dropDamagedKeptInput(inRow); err != nil {
			return err
		}

		rows, err := w.refs.rowsWithLostBlob(jobs.Value(sum), inRow)
		if err != nil {
			return err
		}
		if len(rows) > 0 {
			s.damage.recordLoss(jobs.Value(sum), isDamaged)
		}

		for _, rowN := range rows {
			n++
			if w.peer.hasPeer() {
				if parked, err := w.merge.parkLocalRow(rowN, jobs.Value(sum)); parked || err != nil {
					if err != nil {
						return err
					}
					continue
				}
			}
			if err := w.jobs.recordBlobLoss(rowN, sum); err != nil {
				return err
			}
		}

		return nil
	})

	return n, err
}

// rowsWithLostBlob returns the rows whose blob is still lost: it may have been uploaded or fetched meanwhile.
func (w *refWriter) rowsWithLostBlob(sum jobs.Value, inRow int64) (rows []int64, _ error) {
	isIntact, err := w.isIntact(sum)
	if err == nil && !isIntact {
		rows, err = sqlrows.Collect(context.Background(), w.db.conn.QueryContext, "SELECT DISTINCT n FROM names WHERE sum = ? AND n IN (SELECT n FROM jobs)", sqlrows.Column[int64], sum[:])
	}
	if err != nil {
		return nil, err
	}
	t, _, err := w.tasks.get(inRow)
	if t.hasLost(sum) && !slices.Contains(rows, inRow) {
		rows = append(rows, inRow)
	}
	return rows, err
}

// isIntact reports whether a blob is on this node, and deletes a damaged inline blob.
func (w *refWriter) isIntact(sum jobs.Value) (bool, error) {
	hasFile := w.holdFile(sum)

	var b []byte
	switch err := w.db.scan(&b, inlineBlobSQL, sum[:]); {
	case err == sql.ErrNoRows:
		return hasFile, nil
	case err != nil || sha512.Sum512(b) == sum:
		return true, err
	}
	return hasFile, w.deleteInline(deleteInlineSQL, jobs.Content{Sum: sum, Size: int64(len(b))})
}

// recordBlobLoss handles a lost blob of row n: an open job fails, a completed job loses its output.
func (w *jobWriter) recordBlobLoss(n int64, sum []byte) error {
	r, err := scanRow(w.db.conn.QueryRowContext(context.Background(), rowByNSQL, n))
	if err != nil {
		return err
	}
	t, found, err := w.tasks.get(n)
	if err != nil || !found {
		return err
	}

	what := "an attached file "
	if bytes.Equal(t.output, sum) {
		what = "its output "
	} else if bytes.Equal(t.input, sum) {
		what = "its input "
	}
	reason := what + w.blobs.describeDamage(jobs.Content{Sum: jobs.Value(sum)})

	// Without a peer the loss is final. With a peer, the jobs that need the blob were parked, and only a job that has
	// already failed gets here. Its input is not lost yet, since CacheInputs may still fetch it from the peer.
	if !w.peer.hasPeer() {
		w.blobs.recordLostJob(r.job.ID, reason)
	}

	if !r.job.Ended() {
		if _, _, _, err := w.change(r.job.ID, func(j jobs.Job) (jobs.Job, bool) {
			return j.Fail(reason+": submit it again", w.rows.stamp())
		}); err != nil {
			return err
		}
		if t, _, err = w.tasks.get(n); err != nil {
			return err
		}
	}

	if bytes.Equal(t.output, sum) {
		t.OutputLoss = reason
		if err := w.tasks.save(&t); err != nil {
			return err
		}
		_, _, _, err := w.change(r.job.ID, jobs.Job.Expire)
		return err
	}

	t.Due = time.Time{} // no blobs are left to expire
	w.refs.scheduleInputFetch(&r.job)
	if err := w.refs.dropAll(&t); err != nil {
		return err
	}
	return w.tasks.save(&t)
}
