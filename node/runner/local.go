package runner

import (
	"context"
	"errors"
	"io"
	"runtime"
	"slices"
	"sync"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// localBackend executes the jobs of a run without a node. The journal is their only record.
type localBackend struct {
	*fileController
	stateDir string
	retry    rules.Retry
	slots    *slots
	recorder *Recorder
	planner  *Planner
	backlog  *Backlog
}

func (b *localBackend) Prepare(_ context.Context, with []string, _ map[string]string) ([]File, bool, error) {
	control, _ := journal.WatchControl(b.stateDir, b.ledger.scope).Read()
	b.planner.cancelled = map[jobs.ID]bool{}
	for _, id := range control.CancelledJobs {
		b.planner.cancelled[id] = true
	}
	files, err := HashFiles(with)
	return files, false, err
}

func (b *localBackend) Execute(ctx context.Context, j *Job) error {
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
	case b.gate.isCancelled(j.ID):
		return ErrJobCancelled
	case j.PlaceErr != nil:
		return j.PlaceErr
	case j.Target != nil:
		return b.ledger.sync() // once the target's name is printed, the user assumes that the result is durable
	}

	b.backlog.Take(j, result)
	return nil
}

func (b *localBackend) Restore(_ context.Context, j *Job) error {
	if source := j.Record.Source; source != nil {
		source.Renew()
	}
	if isComplete, err := b.recorder.CheckFiles(j); isComplete || err != nil {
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

	if j.Target == nil {
		if small != nil {
			b.backlog.Hold(j, small)
		}
		return nil
	}

	err = j.Target.Fill(func(w io.Writer) error {
		_, err := io.Copy(w, stored)
		return err
	})
	if err == nil {
		err = j.Target.Commit(false)
	}
	if err != nil {
		return err
	}

	return b.recorder.NoteDelivered(j)
}

func (b *localBackend) Verify(j *Job) error {
	if isComplete, err := b.recorder.CheckFiles(j); isComplete || err != nil {
		return err
	}
	stored, err := b.OpenOutput(context.Background(), j)
	if err == nil {
		err = stored.Close()
	}
	return err
}

// readStored returns the verified output of j.Record. On success, either small holds it in memory or large reads its file.
func (b *localBackend) readStored(j *Job) (small *command.Output, large io.ReadCloser, err error) {
	r := j.Record
	if out := InlineOutput(r); out != nil {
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

func (b *localBackend) OpenOutput(_ context.Context, j *Job) (io.ReadCloser, error) {
	small, large, err := b.readStored(j)
	if small != nil {
		return small, nil
	}
	return large, err
}

func (*localBackend) Restorers() int                       { return min(runtime.NumCPU(), 8) }
func (*localBackend) Explain(context.Context, *Job) string { return "" }
func (*localBackend) CleanUp(context.Context, bool)        {}
func (*localBackend) Close()                               {}

// fileController is the controller of a local run. The private node, which need not be running, reads the
// journal and leaves its requests in files.
type fileController struct {
	kind   string
	abort  abortFunc
	ledger *ledger
	gate   *Gate
	tally  *Tally
	logs   *LogWatcher

	mu      sync.Mutex // guards the rest
	pause   *journal.Watcher[journal.Pause]
	control *journal.Watcher[journal.Control]
	version int64 // Tally version of the last recorded progress
}

// poll applies new requests.
func (c *fileController) poll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if pause, isChanged := c.pause.Read(); isChanged {
		c.gate.SetPaused(pause.Holds(c.kind))
	}
	control, isChanged := c.control.Read()
	if !isChanged || c.ledger.isOff.Load() {
		return
	}
	if slices.Contains(control.CancelledSegments, c.ledger.journal.Writer.Name) {
		c.abort(ErrCancelled)
	}
	c.gate.Cancel(control.CancelledJobs)
	c.logs.SetWatched(control.Watched)
}

// recordProgress writes the totals if they have changed.
func (c *fileController) recordProgress() {
	c.mu.Lock()
	defer c.mu.Unlock()
	progress, version := c.tally.Progress()
	if version != c.version {
		c.version = version
		_ = c.ledger.appendEvent(journal.Event{Type: journal.EventProgress, Progress: progress}) // an error stops the run
	}
}

func (c *fileController) BeforeStart(context.Context) { c.poll() }
func (c *fileController) End(context.Context)         { c.recordProgress() }

func (c *fileController) Watch(ctx context.Context) func() {
	c.recordProgress()
	return func() {
		for ctxtime.Sleep(ctx, controlInterval) == nil {
			c.poll()
			c.recordProgress()
		}
	}
}

func (c *fileController) PublishLog(_ context.Context, id jobs.ID, l *LiveLog, isLast bool) {
	log := l.Since(LogPosition{}, isLast)
	end := EndOf(log)
	isUnchanged := l.isPublished && l.Published == end && !isLast
	if isUnchanged && c.ledger.journal.Writer.HasLiveLog(id) { // a new watch deletes the file, which must then be rewritten
		return
	}
	l.isPublished, l.Published = true, end
	_ = c.ledger.journal.Writer.WriteLiveLog(id, log) // the node reports a missing log to watchers
}
