package store

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/store/internal/sqlrows"
)

// Damage to an unread blob would go unnoticed until the peer's copy is lost too. So a node regularly checks that
// all referenced blobs exist, and slowly verifies hashes. The SQL table "names" has the references. The blobs in
// the rows of jobs are checked by verifySmallBlobs.

const (
	blobPage = 1000 // blobs per query
	// WatchBlobs reads verifyBytes per interval, at verifyRate bytes per second.
	verifyBytes = 256 << 20
	verifyRate  = 32 << 20
	// The rests after CheckBlobs and after each page of countUsage, as multiples of the time that the work took.
	checkRest = 20
	usageRest = 4
)

// blobsSQL selects a page of the referenced blobs after the hash ?1, with the fields of referencedBlob.
const blobsSQL = `
SELECT sum, max(size), max(size) <= ?3 AND EXISTS (SELECT 1 FROM contents WHERE contents.sum = names.sum)
FROM names WHERE sum > ?1 GROUP BY sum ORDER BY sum LIMIT ?2`

type referencedBlob struct {
	jobs.Content
	isInline bool // the database has the blob
}

// WatchBlobs first does the reads that would delay a start. Then it calls VerifyBlobs every interval until ctx is done,
// and CheckBlobs too, unless that is still resting.
func (s *Blobs) WatchBlobs(ctx context.Context, interval time.Duration) error {
	var next jobs.Value
	// Start at a random hash, so that every blob is verified eventually even if the node restarts often. Read never fails.
	_, _ = rand.Read(next[:])
	tick := time.NewTicker(interval)
	defer tick.Stop()
	var checkAt time.Time
	err := s.findUncached(ctx)
	for {
		err = errors.Join(err, s.countUsage(ctx))
		if err != nil && ctx.Err() == nil && s.Err() == nil {
			s.opt.Log.Error("cannot check inputs and outputs; will try again", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		var checkErr error
		if began := time.Now(); !began.Before(checkAt) {
			checkErr = s.CheckBlobs(ctx)
			checkAt = time.Now().Add(checkRest * time.Since(began))
		}
		next, err = s.VerifyBlobs(ctx, next, verifyBytes)
		err = errors.Join(checkErr, err)
	}
}

// CheckBlobs checks that each referenced blob exists with the right size, and schedules fetches from
// the peer for missing blobs, including the inputs of failed jobs.
func (s *Blobs) CheckBlobs(ctx context.Context) error {
	err := s.eachBlob(ctx, jobs.Value{}, func(b referencedBlob) error {
		if b.isInline {
			return nil
		}
		if size, err := s.files.Size(b.Sum); err == nil && size == b.Size {
			return nil
		}
		return s.verifyBlob(ctx, b.Content)
	})
	return errors.Join(err, s.findUncached(ctx))
}

// VerifyBlobs checks the hashes of about limit bytes of blobs, each blob at most once. The scan begins
// after the given hash and wraps around; next is where to continue.
func (s *Blobs) VerifyBlobs(ctx context.Context, after jobs.Value, limit int64) (next jobs.Value, err error) {
	next = after
	rowsErr := s.verifySmallBlobs(ctx, limit/blobstore.SmallBytes)
	hasWrapped := false
	verify := func(b referencedBlob) error {
		if limit <= 0 || hasWrapped && b.Sum.String() > after.String() {
			return sqlrows.ErrStop
		}
		next, limit = b.Sum, limit-max(b.Size, blobstore.SmallBytes)
		err := s.verifyBlob(ctx, b.Content)
		_ = ctxtime.Sleep(ctx, time.Duration(float64(b.Size)/verifyRate*float64(time.Second)))
		return err
	}
	err = s.eachBlob(ctx, after, verify)
	hasWrapped = true
	err = errors.Join(rowsErr, err, s.eachBlob(ctx, jobs.Value{}, verify))
	return next, err
}

// eachBlob calls f for the referenced blobs after a hash, in order, until f returns sqlrows.ErrStop.
// Other errors do not stop the scan; the last is returned. No read transaction is open during f.
func (s *Blobs) eachBlob(ctx context.Context, after jobs.Value, f func(referencedBlob) error) (last error) {
	for {
		page, err := sqlrows.Collect(ctx, s.query, blobsSQL, func(r scanner) (b referencedBlob, err error) {
			var sum []byte
			err = r.Scan(&sum, &b.Size, &b.isInline)
			copy(b.Sum[:], sum)
			return b, err
		}, after[:], blobPage, blobstore.MediumBytes)
		if err != nil {
			return s.readError("list blobs", err)
		}
		for _, b := range page {
			if err := ctx.Err(); err != nil {
				return err
			}
			if err := f(b); err == sqlrows.ErrStop {
				return last
			} else if err != nil {
				last = err
			}
		}
		if len(page) < blobPage {
			return last
		}
		after = page[len(page)-1].Sum
	}
}

// verifyBlob compares a blob with its hash, and handles its loss.
func (s *Blobs) verifyBlob(ctx context.Context, c jobs.Content) error {
	_, err := s.readInline(ctx, new(taskRow), c)
	if err == fs.ErrNotExist && c.Size > blobstore.SmallBytes {
		err = s.files.Verify(ctx, c.Sum)
	}
	if errors.Is(err, blobstore.ErrDamaged) || errors.Is(err, fs.ErrNotExist) {
		return s.handleLostBlob(ctx, c.Sum, 0, errors.Is(err, blobstore.ErrDamaged))
	}
	return err
}
