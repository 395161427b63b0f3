package runner

import (
	"context"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/runner/journal"
)

// logInterval is how often a watched job's log is published, and logTimeout limits each publication.
const (
	logInterval = 200 * time.Millisecond
	logTimeout  = 2 * time.Second
)

// LogWatcher publishes the stdout and stderr of the jobs that users watch with "job logs" or the dashboard.
type LogWatcher struct {
	controller Controller
	wake       chan struct{} // signalled when a user starts watching a job

	mu       sync.Mutex // guards the rest, and isWatched of each LiveLog
	running  map[jobs.ID]*LiveLog
	watched  []jobs.ID
	sequence int64 // the number of attempts begun
}

// LiveLog has the streams of an attempt.
type LiveLog struct {
	command.Log
	sequence  int64 // the attempt's number within this invocation
	isDirect  bool  // the program writes to the run's own stdout and stderr
	isWatched bool  // the attempt is or was watched

	publishMu   sync.Mutex // held while calling Controller.PublishLog; guards the rest
	isPublished bool
	hasEnded    bool
	Published   LogPosition // the end of what has been published
}

// LogPosition has an offset in each stream.
type LogPosition struct{ Stdout, Stderr int64 }

func (l *LiveLog) watch() {
	l.Stdout.Watch()
	l.Stderr.Watch()
	l.isWatched = true
}

// Since returns stdout and stderr from the given position on, or from a later position if those bytes were discarded.
func (l *LiveLog) Since(from LogPosition, isLast bool) journal.LiveLog {
	log := journal.LiveLog{Sequence: l.sequence, HasEnded: isLast}
	log.Stdout.Offset, log.Stdout.Data = l.Stdout.Since(from.Stdout)
	log.Stderr.Offset, log.Stderr.Data = l.Stderr.Since(from.Stderr)
	if l.isDirect {
		log.Stdout.Note = "with --ungroup the program writes directly to the stdout and stderr of 'workmanager parallel'; --line-buffer keeps a log"
	}
	return log
}

// EndOf returns the position after the last bytes of a log.
func EndOf(log journal.LiveLog) LogPosition {
	return LogPosition{log.Stdout.Offset + int64(len(log.Stdout.Data)), log.Stderr.Offset + int64(len(log.Stderr.Data))}
}

func newLogWatcher() *LogWatcher {
	return &LogWatcher{wake: make(chan struct{}, 1), running: map[jobs.ID]*LiveLog{}}
}

// SetWatched replaces the watched jobs.
func (w *LogWatcher) SetWatched(ids []jobs.ID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.watched = ids
	for _, id := range ids {
		if l := w.running[id]; l != nil {
			l.watch()
		}
	}
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// begin registers an attempt, before the program starts.
func (w *LogWatcher) begin(id jobs.ID, l *LiveLog) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sequence++
	w.running[id], l.sequence = l, w.sequence
	if slices.Contains(w.watched, id) {
		l.watch()
	}
}

// end publishes the last bytes of a watched attempt, so that watchers have them before the outcome.
func (w *LogWatcher) end(ctx context.Context, id jobs.ID, l *LiveLog) {
	w.mu.Lock()
	delete(w.running, id)
	isWatched := l.isWatched
	w.mu.Unlock()
	if isWatched {
		w.publish(context.WithoutCancel(ctx), id, l, true)
	}
}

func (w *LogWatcher) publish(ctx context.Context, id jobs.ID, l *LiveLog, isLast bool) {
	l.publishMu.Lock()
	defer l.publishMu.Unlock()
	if l.hasEnded {
		return
	}
	l.hasEnded = isLast
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	w.controller.PublishLog(ctx, id, l, isLast)
}

// run publishes the new bytes of watched attempts until ctx is done.
func (w *LogWatcher) run(ctx context.Context) {
	for ctx.Err() == nil {
		w.mu.Lock()
		watched := w.watched
		w.mu.Unlock()
		if len(watched) == 0 {
			select {
			case <-w.wake:
			case <-ctx.Done():
			}
			continue
		}
		for _, id := range watched {
			w.mu.Lock()
			l := w.running[id]
			w.mu.Unlock()
			if l != nil {
				w.publish(ctx, id, l, false)
			}
		}
		_ = ctxtime.Sleep(ctx, logInterval) // the loop checks ctx
	}
}
