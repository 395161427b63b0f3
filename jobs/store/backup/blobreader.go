package backup

import (
	"bytes"
	"context"
	"crypto/sha512"
	"database/sql"
	"errors"
	"hash"
	"io"
	"math"
	"path/filepath"
	"slices"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/space"
	"workmanager/jobs/store"
	"workmanager/jobs/store/internal/datadir"
)

const (
	// sinkConcurrency is the number of blobs stored concurrently, since each waits for an fsync.
	sinkConcurrency = 16
	// maxBufferedBlob is the largest blob buffered for a concurrent write. Larger blobs are streamed.
	maxBufferedBlob = 1 << 20
)

var errBlobList = errors.New("the backup is damaged: its database does not match its blobs")

// blobReader reads the blob files of a backup. Their hashes and sizes come from the database, so a
// damaged header loses nothing.
type blobReader struct {
	in   io.Reader // ends before the trailer
	hash hash.Hash // hashes the bytes read from in, with damaged blob headers corrected
	sink blobSink

	count, bytes   int64          // number and total size of the blobs read
	missing        []jobs.Content // left out when the backup was written
	damagedHeaders int

	mu      sync.Mutex // guards damaged
	damaged []jobs.Content
}

// readAll passes each blob to the sink. Up to maxMissing of the blobs that db references may be absent.
func (r *blobReader) readAll(ctx context.Context, db *sql.DB, maxMissing int64) (err error) {
	ctx, fail := context.WithCancelCause(ctx)
	slots := make(chan struct{}, sinkConcurrency)
	var pending sync.WaitGroup
	defer func() {
		pending.Wait()
		if ctx.Err() != nil {
			err = context.Cause(ctx) // the first error
		}
		fail(nil)
	}()

	var header []byte // the next blob's header, or nil if not read yet
	err = eachBlobFile(ctx, db, func(c jobs.Content) error {
		if header == nil {
			header = make([]byte, blobHeaderBytes)
			if _, err := io.ReadFull(r.in, header); err == io.EOF {
				header = nil
			} else if err != nil {
				return err
			}
		}

		if int64(len(r.missing)) < maxMissing && !isHeaderOf(header, c) {
			r.missing = append(r.missing, c)
			return nil
		}
		if header == nil {
			return errBlobList
		}

		r.count++
		r.bytes += c.Size
		if !bytes.Equal(header, blobHeader(c)) {
			r.damagedHeaders++
		}
		r.hash.Write(blobHeader(c))
		headerSum := jobs.Value(header)
		header = nil

		body := io.TeeReader(io.LimitReader(r.in, c.Size), r.hash)
		if c.Size > maxBufferedBlob {
			return r.store(ctx, body, c, headerSum)
		}

		buf := make([]byte, c.Size)
		if _, err := io.ReadFull(body, buf); err != nil {
			return err
		}

		slots <- struct{}{}
		pending.Go(func() {
			if err := r.store(ctx, bytes.NewReader(buf), c, headerSum); err != nil {
				fail(err)
			}
			<-slots
		})
		return nil
	})

	hasExtraBlob := err == nil && header != nil
	if hasExtraBlob || err == io.EOF || err == io.ErrUnexpectedEOF {
		return errBlobList
	}
	return err
}

// isHeaderOf reports whether a header, which may be damaged or nil, belongs to c. The hashes of two
// different blobs agree in very few bytes, so an approximate match is enough.
func isHeaderOf(header []byte, c jobs.Content) bool {
	equal := 0
	for i := range min(len(header), len(c.Sum)) {
		if header[i] == c.Sum[i] {
			equal++
		}
	}
	return equal >= len(c.Sum)/4
}

// store passes a blob to the sink, and records whether it is damaged.
func (r *blobReader) store(ctx context.Context, body io.Reader, c jobs.Content, headerSum jobs.Value) error {
	got, err := r.sink(ctx, body, c)
	if err != nil || got == c.Sum {
		return err
	}
	if got == headerSum { // the blob matches its header, so the hash in the database is damaged
		return errBlobList
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.damaged = append(r.damaged, c)
	return nil
}

// losses lists the jobs whose blob files are damaged or missing, after readAll.
func (r *blobReader) losses(ctx context.Context, db *sql.DB) (all []LostBlob, _ error) {
	slices.SortFunc(r.damaged, func(a, b jobs.Content) int { return bytes.Compare(a.Sum[:], b.Sum[:]) })
	for i, c := range slices.Concat(r.damaged, r.missing) {
		reason := store.ReasonMissing
		if i < len(r.damaged) {
			reason = store.ReasonDamaged
		}
		lost, err := store.BlobLosses(ctx, db, c.Sum, reason)
		if err != nil {
			return nil, err
		}
		all = append(all, lost...)
	}
	return all, nil
}

// A blobSink consumes a blob and returns its hash. It keeps the blob only if the hash is want.Sum,
// and must be safe for concurrent use.
type blobSink func(ctx context.Context, r io.Reader, want jobs.Content) (jobs.Value, error)

// hashOnly is the blobSink of Check.
func hashOnly(_ context.Context, r io.Reader, _ jobs.Content) (jobs.Value, error) {
	h := sha512.New()
	_, err := io.Copy(h, r)
	return jobs.Value(h.Sum(nil)), err
}

// dirSink returns the blobSink of Restore. Each blob is synced before the rename into dir.
func dirSink(dir string) (blobSink, error) {
	// A blob counts as referenced, and so is kept, only if held.Named is called below.
	isReferenced := func(jobs.Value) (bool, error) { return false, nil }
	files, err := blobstore.Open(filepath.Join(dir, datadir.Blobs), blobstore.Options{Named: isReferenced, MaxBytes: math.MaxInt64})
	if err != nil {
		return nil, err
	}

	return func(ctx context.Context, r io.Reader, want jobs.Content) (jobs.Value, error) {
		held, err := files.Receive(space.WithPurpose(ctx, space.Output), r, want.Size) // a restore needs no margin
		if err != nil {
			return jobs.Value{}, err
		}

		if held.Sum == want.Sum {
			held.Named()
		}
		held.Release()
		return held.Sum, nil
	}, nil
}
