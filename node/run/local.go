package run

import (
	"context"
	"errors"
	"io"
	"runtime"
	"slices"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/ctxtime"
	"workmanager/node/run/journal"
	"workmanager/node/run/rules"
	"workmanager/node/run/shared"
)

// localBackend executes the jobs of a run without a node. The journal is their only record.
type localBackend struct {
	*fileController
	stateDir string
	retry    rules.Retry
	slots    *slots
	recorder *recorder
	planner  *planner
	backlog  *backlog
}

func (b *localBackend) prepare(_ context.Context, with []string, _ map[string]string) ([]shared.File, error) {
	control, _ := journal.WatchControl(b.stateDir, b.ledger.scope).Read()
	b.planner.cancelled = map[jobs.ID]bool{}
	for _, id := range control.CancelledJobs {
		b.planner.cancelled[id] = true
	}
	return hashFiles(with)
}

func (b *localBackend) execute(ctx context.Context, j *job) error {
	defer b.slots.release(j)
	result, err := b.slots.attempt(ctx, j, b.retry)
	for isRetried(ctx, err) {
		b.slots.awaitRetry(ctx, j, err)
		result, err = b.slots.attempt(ctx, j, b.retry)
	}
	if err != nil {
		return err
	}
	defer result.Close()
	b.poll()
	switch {
	case b.gate.isCancelled(j.id):
		return ErrJobCancelled
	case j.attempts.placeErr != nil:
		return j.attempts.placeErr
	case j.target != nil:
		return b.ledger.sync() // the user takes the printed name for a promise
	}
	b.backlog.take(j, result)
	return nil
}

func (b *localBackend) restore(_ context.Context, j *job) error {
	if isComplete, err := b.recorder.checkFiles(j); isComplete || err != nil {
		return err
	}
	small, large, err := b.readStored(j)
	if err != nil {
		return err
	}
	var stored io.Reader = small
	if large != nil {
		defer large.Close()
		stored = large
	}
	if j.target == nil {
		if small != nil {
			b.backlog.hold(j, small)
		}
		return nil
	}
	err = j.target.Fill(func(w io.Writer) error {
		_, err := io.Copy(w, stored)
		return err
	})
	if err == nil {
		err = j.target.Commit(false)
	}
	if err != nil {
		return err
	}
	return b.recorder.book.noteDelivered(j)
}

// verify is restore without any change to the files.
func (b *localBackend) verify(j *job) error {
	if isComplete, err := b.recorder.checkFiles(j); isComplete || err != nil {
		return err
	}
	stored, err := b.openOutput(context.Background(), j)
	if err == nil {
		err = stored.Close()
	}
	return err
}

// readStored returns the verified output of j.record: in memory, or else as a file.
func (b *localBackend) readStored(j *job) (small *command.Output, large io.ReadCloser, err error) {
	r := j.record
	if out := inlineOutput(r); out != nil {
		return out, nil, nil
	}
	switch r.Output.Location {
	case journal.InOutputs:
		var data []byte
		if data, err = b.ledger.journal.ReadSmall(r.Source, r.Output); err == nil {
			return command.BytesOutput(data), nil, nil
		}
	case journal.InFile:
		var file *journal.BlobReader
		if file, err = r.Source.OpenBlob(r.Output); err == nil {
			return nil, file, nil
		}
	default:
		return nil, nil, &rules.LostResult{Cause: rules.Removed, Text: "its output file is gone or has changed"}
	}
	const text = "the stored output has expired or is damaged"
	switch {
	case errors.Is(err, journal.ErrDeleted):
		err = &rules.LostResult{Cause: rules.Deleted, Text: text}
	case errors.Is(err, journal.ErrDamaged):
		err = &rules.LostResult{Cause: rules.Damaged, Text: text}
	}
	return nil, nil, err
}

func (b *localBackend) openOutput(_ context.Context, j *job) (io.ReadCloser, error) {
	small, large, err := b.readStored(j)
	if small != nil {
		return small, nil
	}
	return large, err
}

func (*localBackend) restorers() int                       { return min(runtime.NumCPU(), 8) }
func (*localBackend) explain(context.Context, *job) string { return "" }
func (*localBackend) cleanUp(context.Context, bool)        {}
func (*localBackend) close()                               {}

// fileController is the controller of a local run. The private node, which need not be running, reads the
// journal and leaves its requests in files.
type fileController struct {
	kind   string
	abort  abortFunc
	ledger *ledger
	gate   *gate
	tally  *tally
	logs   *logWatcher

	mu      sync.Mutex // guards the rest
	pause   *journal.Watcher[journal.Pause]
	control *journal.Watcher[journal.Control]
	version int64 // of the last recorded progress
}

// poll applies new requests.
func (c *fileController) poll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if pause, isChanged := c.pause.Read(); isChanged {
		c.gate.setPaused(pause.Holds(c.kind))
	}
	control, isChanged := c.control.Read()
	if !isChanged || c.ledger.isOff.Load() {
		return
	}
	if slices.Contains(control.CancelledSegments, c.ledger.journal.Writer.Name) {
		c.abort(ErrCancelled)
	}
	c.gate.cancel(control.CancelledJobs)
	c.logs.setWatched(control.Watched)
}

// recordProgress writes the totals if they have changed.
func (c *fileController) recordProgress() {
	c.mu.Lock()
	defer c.mu.Unlock()
	progress, version := c.tally.progress()
	if version != c.version {
		c.version = version
		_ = c.ledger.appendEvent(journal.Event{Type: journal.EventProgress, Progress: progress}) // an error stops the run
	}
}

func (c *fileController) beforeStart(context.Context) { c.poll() }
func (c *fileController) end(context.Context)         { c.recordProgress() }

func (c *fileController) watch(ctx context.Context) func() {
	c.recordProgress()
	return func() {
		for ctxtime.Sleep(ctx, controlInterval) == nil {
			c.poll()
			c.recordProgress()
		}
	}
}

func (c *fileController) publishLog(_ context.Context, id jobs.ID, l *liveLog, isLast bool) {
	log := l.since(logPosition{}, isLast)
	end := endOf(log)
	isUnchanged := l.isPublished && l.published == end && !isLast
	if isUnchanged && c.ledger.journal.Writer.HasLiveLog(id) { // the node deletes the file when a new watch begins
		return
	}
	l.isPublished, l.published = true, end
	_ = c.ledger.journal.Writer.WriteLiveLog(id, log) // the node reports a missing log to watchers
}
