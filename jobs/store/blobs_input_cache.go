package store

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/blobstore"
	"workmanager/jobs/space"
	"workmanager/jobs/store/internal/sqlrows"
)

// The row of a failed job is replicated without waiting for the job's input. A retry needs the input, so each node
// caches the input's blobs, fetching from the peer if necessary. Job.Missing means that the input was lost with a
// disk. For an ended job (phase Over), Task.Due is when the blobs expire; a zero Due means that this node keeps
// none.

// maxCacheTries is how often the fetch of a job's inputs may fail. The job is then dropped from uncachedJobs, until
// CheckBlobs, the regular scan of all blobs, adds it again.
const maxCacheTries = 3

// oldCopyGrace is how long the copy of an old job's inputs is safe from a shortage, for the retry that has fetched it.
const oldCopyGrace = 10 * time.Second

// uncachedJobs is the set of failed jobs whose inputs must be fetched, safe for concurrent use.
type uncachedJobs struct {
	isPartial atomic.Bool // the jobs that failed before the start are yet to be added

	mu       sync.Mutex      // guards failures
	failures map[jobs.ID]int // the number of failed fetches of each job in the set
}

func (u *uncachedJobs) add(ids ...jobs.ID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, id := range ids {
		if u.failures == nil {
			u.failures = map[jobs.ID]int{}
		}
		u.failures[id] = 0
	}
}

// finish records the outcome of a fetch. The job stays in the set only if the fetch has failed and is to be retried.
func (u *uncachedJobs) finish(id jobs.ID, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if n, ok := u.failures[id]; ok && err != nil && jobs.CodeOf(err) != jobs.CodeDiskFull && n+1 < maxCacheTries {
		u.failures[id]++
	} else {
		delete(u.failures, id)
	}
}

// isRecent reports whether a job has failed within Options.KeepContents, so that its inputs are kept in any case.
func (s *Blobs) isRecent(j *jobs.Job) bool {
	return s.opt.Now().Before(j.DoneAt.Add(s.opt.KeepContents))
}

// isRetained reports whether the inputs of a failed job are still to be kept, at least while there is room.
func (s *Blobs) isRetained(j *jobs.Job) bool { return s.isRecent(j) || s.opt.sparesInputs() }

// scheduleInputFetch schedules a fetch of a failed job's inputs after the commit.
func (w *refWriter) scheduleInputFetch(j *jobs.Job) {
	if w.peer.hasPeer() && j.Rank == jobs.Failed && !j.Missing && w.blobs.isRetained(j) {
		w.uncached = append(w.uncached, j.ID)
	}
}

// uncachedSQL selects the jobs that failed after a time, and whose inputs this node lacks, except those with Job.Missing set.
const uncachedSQL = `
SELECT j.id FROM jobs AS j CROSS JOIN tasks AS t ON t.n = j.n
WHERE ` + inEndedIndex + ` AND j.rank = 1 /* failed */ AND j.mark = 0 /* none */ AND j.done_at > ? AND t.due IS NULL AND (t.input IS NOT NULL OR t.files IS NOT NULL)`

// mayLackInputs reports whether the peer may have inputs that this node lacks.
func (s *Blobs) mayLackInputs() bool { return s.Reading().Peer != "" && s.HasProgramJobs() }

const isNewDatabaseSQL = `SELECT min(started_at) > ? FROM boots`

// findUncached schedules a fetch for each recently failed job whose inputs this node lacks. It includes older jobs only
// after the start of a new database, whose first copy may have been interrupted. Any other has deleted those inputs.
func (s *Blobs) findUncached(ctx context.Context) error {
	if !s.mayLackInputs() {
		s.uncached.isPartial.Store(false)
		return nil
	}

	since := micros(s.opt.Now().Add(-s.opt.KeepContents))
	if s.uncached.isPartial.Load() && s.opt.sparesInputs() {
		var isNew bool
		if err := s.lookup(ctx, isNewDatabaseSQL, since).Scan(&isNew); err != nil {
			return s.readError("read the age of the database", err)
		}
		if isNew {
			since = 0
		}
	}

	ids, err := sqlrows.Collect(ctx, s.query, uncachedSQL, scanID, since)
	s.uncached.add(ids...)
	if err == nil {
		s.uncached.isPartial.Store(false)
	}
	return s.readError("list failed jobs without their inputs", err)
}

// holdOrFetch pins a blob, after fetching the blob if necessary. A retry is new work, so the blob must leave
// the margin for outputs.
func (s *Blobs) holdOrFetch(ctx context.Context, t *taskRow, c jobs.Content, fetch func(jobs.Content) (io.ReadCloser, error)) (*blobstore.Held, error) {
	if held, ok := s.files.Hold(c.Sum); ok {
		return held, nil
	}
	if full := s.disk.usage().Full; full != nil {
		return nil, full
	}
	var body io.ReadCloser
	body, err := s.openChecked(ctx, t, c)
	if err != nil {
		body, err = fetch(c)
	}
	if err != nil {
		return nil, err
	}
	defer body.Close() //nolint:errcheck // read-only
	held, err := s.files.Receive(ctx, io.LimitReader(body, c.Size), c.Size)
	if err == nil && held.Sum != c.Sum {
		held.Release()
		return nil, fmt.Errorf("copy an input from the peer: %w", blobstore.ErrDamaged)
	}
	return held, err
}

// KeepInputs restores the input and attached files of a failed job, for a retry on this node. The
// caller must hold inputs until KeepInputs returns. No quota applies: the pair accepted the inputs
// before.
func (s *Blobs) KeepInputs(ctx context.Context, id jobs.ID, inputs []jobs.Upload) error {
	return s.write(ctx, 1, func(w *writer) error {
		r, found, err := w.rows.get(id)
		if err != nil || !found {
			return err
		}
		return w.refs.keepInputs(r, inputs, true)
	})
}

// keepInputs adds references to the inputs of a failed job, unless this node already keeps them. The client's quota
// applies unless isCopy is set, which means that the pair accepted the inputs before, as for a copy from the peer.
func (w *refWriter) keepInputs(r row, inputs []jobs.Upload, isCopy bool) error {
	if r.job.Rank != jobs.Failed || r.job.Missing {
		return nil
	}
	t, found, err := w.tasks.get(r.n)
	if err != nil || !found || len(t.inputSums()) == 0 || !t.Due.IsZero() {
		return err
	}
	if !isCopy && w.checkQuota(t.owner, space.NewJob, inputs...) != nil {
		return nil
	}

	for _, u := range inputs {
		if err := w.addUpload(r.n, asRetryInput, u); err != nil {
			return err
		}
	}

	t.Due = w.peer.keepUntil(w.opt.Now())
	if isCopy && !w.blobs.isRecent(&r.job) {
		t.Due = w.opt.Now().Add(oldCopyGrace)
	}
	return w.tasks.save(&t)
}

// explainMissingInput explains why this node lacks a failed job's input, after an attempt to fetch it from the peer.
func (s *Blobs) explainMissingInput(j *jobs.Job) string {
	switch peer := s.Reading().Peer; {
	case !s.isRetained(j):
		return fmt.Sprintf("its input is no longer kept, %s after it failed (--keep-outputs)", s.opt.KeepContents)
	case !s.isRecent(j):
		return fmt.Sprintf("its input is no longer kept: %s after a failure (--keep-outputs), it is deleted if space is short", s.opt.KeepContents)
	case peer != "":
		return fmt.Sprintf("neither node %s nor node %s has an intact copy of its input", s.opt.Node, peer)
	}
	return "its input was damaged or missing on the disk of node " + s.opt.Node
}
