package store

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
)

const (
	// BackgroundRows is how many rows a transaction of background work changes, so that other writes wait only a few
	// milliseconds. bulkRows is the bound for work that must hurry.
	BackgroundRows = 32
	bulkRows       = 1000
	// BackgroundPace is the most time that background work should take per row, including its waits.
	BackgroundPace = time.Second / 2000
	// maxBackgroundRows bounds the rows that background work selects at a time.
	maxBackgroundRows = 20_000
	// walBytesPerRow is a high estimate of what changing a row adds to the WAL. Even a deletion overwrites the row.
	walBytesPerRow = 2 * (jobs.MaxActionBytes + jobs.MaxStderrBytes)
)

// changeInBackground passes row numbers to apply, a few per transaction, and returns the sum of its results. The caller
// selects the rows on a reader, where the search delays no write, so apply must check them again.
//
// After each transaction, other writes get the writer for as long as it took. Work has fallen behind if it is
// slower than BackgroundPace or than the new jobs, or if the disk is full. It then takes larger steps, without rest.
func (s *core) changeInBackground(ctx context.Context, rows []int64, apply func(*writer, []int64) (int, error)) (int, error) {
	start, insertedBefore := time.Now(), s.inserted.Load()
	changed, maxRows := 0, bulkRows
	var took time.Duration
	for done := 0; done < len(rows); {
		arrears := int(s.inserted.Load()-insertedBefore)*5/4 - done // the work must outpace the new jobs
		if !s.running.Load() || s.Disk().Full != nil {
			arrears = bulkRows
		}
		rest := min(took, time.Duration(done)*BackgroundPace-time.Since(start))
		if rest < 0 {
			arrears = max(arrears, int(took/BackgroundPace))
		}
		if arrears <= BackgroundRows && rest > 0 {
			_ = ctxtime.Sleep(ctx, rest)
		}

		size := min(max(arrears, BackgroundRows), maxRows, len(rows)-done)
		size = s.yieldToReader(ctx, size)
		if err := ctx.Err(); err != nil {
			return changed, err
		}

		var n int
		var began time.Time
		err := s.write(ctx, size, func(w *writer) (err error) {
			began = time.Now()
			n, err = apply(w, rows[done:done+size])
			return err
		})
		if jobs.CodeOf(err) == jobs.CodeDiskFull && size > 1 { // even a deletion needs room in the WAL
			maxRows = max(size/10, 1)
			continue
		}
		if err != nil {
			return changed, err
		}

		took = time.Since(began)
		done += size
		changed += n
	}
	return changed, nil
}

// yieldToReader returns how many of n rows the next transaction may change, and at least one.
//
// While a reader, such as a backup, holds the WAL, a deletion frees nothing and only adds to the WAL. So it may take
// half of the room above the reserve, and then pauses. The other half is for new jobs.
func (s *core) yieldToReader(ctx context.Context, n int) int {
	volume, err := s.disk.stat(s.dir)
	if err != nil {
		return n
	}
	if fitting := int((volume.Spare() - s.disk.walBytes()) / walBytesPerRow); fitting >= BackgroundRows {
		return min(fitting, n)
	}

	if isHeld := s.truncateWAL(ctx); !isHeld {
		return n
	}
	_ = ctxtime.Sleep(ctx, truncateInterval) // each try blocks all writes, and a backup may take long
	return 1
}
