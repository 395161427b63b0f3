package store

import (
	"context"
	"io"

	"workmanager/jobs"
	"workmanager/jobs/content"
)

// A client's inputs may fill a quarter (the share) of the disk space for inputs and outputs. Outputs may
// exceed the share, since the size is not known in advance and the computation was the expensive part.
// But a client above the share cannot use the last quarter, the reserve, which stays free for others.

// bytesOf returns the size of the blobs that count against the share of a client.
func (w *refWriter) bytesOf(owner string) int64 {
	return w.usage[owner] + w.used[owner] + w.uploads.bytes(owner)
}

func errOutputReserve(owner string, have, share int64) error {
	return jobs.Errorf(jobs.CodeDiskFull, "there is no room for this output: client %q has %s bytes of inputs and outputs, its share is %s, and the last quarter of the space is kept for other clients; delete outputs (DELETE /v1/jobs/ID/output), purge jobs, or raise --max-content-bytes",
		owner, jobs.Commas(have), jobs.Commas(share)).Retry(fullRetryAfter)
}

// checkReserve returns an error if a job of owner may not keep an output that has been received.
func (w *refWriter) checkReserve(owner string, output jobs.Content) error {
	if owner == "" || output.Size <= content.SmallBytes { // small blobs are in the database
		return nil
	}
	share, ok := w.blobs.quota()
	have := w.bytesOf(owner)
	if !ok || have+output.Size <= share {
		return nil
	}
	if isReferenced, err := w.isReferencedBy(owner, output.Sum[:]); isReferenced || err != nil {
		return err
	}
	return errOutputReserve(owner, have, share)
}

// UploadOutput is Upload for the output of the lease that ticket identifies, but stops as soon as checkReserve would
// refuse the output. Workers resend refused outputs, and those uploads would otherwise fill the reserve.
func (s *Leases) UploadOutput(ctx context.Context, ticket string, r io.Reader, max int64) (*Upload, error) {
	var read, have int64
	var job *jobs.Job // loaded only when the upload starts to use the reserve
	return s.blobs.Upload(ctx, readerFunc(func(p []byte) (int, error) {
		n, readErr := r.Read(p)
		if read += int64(n); read <= content.SmallBytes {
			return n, readErr
		}
		share, ok := s.blobs.quota()
		if !ok {
			return n, readErr
		}
		if job == nil {
			job = new(jobs.Job)
			id, _ := s.TicketJob(ticket) // an invalid ticket is refused later, by Report
			if err := s.write(ctx, 1, func(w *writer) error {
				row, _, err := w.rows.get(id)
				*job, have = row.job, w.refs.bytesOf(row.job.Owner)
				return err
			}); err != nil {
				return 0, err
			}
		}
		if job.Owner != "" && job.Rank != jobs.Completed && have+read > share {
			return 0, errOutputReserve(job.Owner, have, share)
		}
		return n, readErr
	}), max)
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
