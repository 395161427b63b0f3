package run

import (
	"context"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/command"
	"workmanager/jobs/ctxtime"
	"workmanager/web/api"
)

const (
	// logInterval is the time between two uploads of a watched job's log, and logTimeout bounds an upload.
	logInterval = 200 * time.Millisecond
	logTimeout  = 2 * time.Second
	// maxFinalUploads bounds the uploads at the end of an attempt. A node that lacks earlier bytes needs
	// more than one.
	maxFinalUploads = 4
)

// logUploader sends the node the stdout and stderr of the jobs that users watch with "job logs" or the
// dashboard. The responses to heartbeats name these jobs, and other jobs cause no request.
type logUploader struct {
	queue  Queue
	worker string
	wake   chan struct{} // holds a token after a job has become watched

	mu       sync.Mutex // guards the rest, and isWatched and received of each liveLog
	running  map[jobs.ID]*liveLog
	watched  []jobs.ID
	sequence int64
	isUnread bool // see api.LogRequest
}

// liveLog has the streams of an attempt.
type liveLog struct {
	command.Log
	sequence  int64
	isDirect  bool // the program writes to the run's own stdout and stderr
	isWatched bool // now or earlier
	received  api.LogReceipt
}

func (l *liveLog) watch() {
	l.Stdout.Watch()
	l.Stderr.Watch()
	l.isWatched = true
}

func newLogUploader(queue Queue, worker string) *logUploader {
	return &logUploader{queue: queue, worker: worker, wake: make(chan struct{}, 1), running: map[jobs.ID]*liveLog{}}
}

// setWatched replaces the watched jobs. req may be nil.
func (u *logUploader) setWatched(req *api.LogRequest) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.watched, u.isUnread = nil, req != nil && req.Unread; req == nil {
		return
	}
	for _, text := range req.Jobs {
		if id, err := jobs.ParseID(text); err == nil {
			if u.watched = append(u.watched, id); u.running[id] != nil {
				u.running[id].watch()
			}
		}
	}
	select {
	case u.wake <- struct{}{}:
	default:
	}
}

// hasUnread reports whether a watcher had yet to fetch uploaded bytes at the last heartbeat.
func (u *logUploader) hasUnread() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.isUnread
}

// begin registers an attempt, before the program starts.
func (u *logUploader) begin(id jobs.ID, l *liveLog) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.sequence++
	if u.running[id], l.sequence = l, u.sequence; slices.Contains(u.watched, id) {
		l.watch()
	}
}

// end uploads the last bytes of a watched attempt, so that the node has them before the outcome.
func (u *logUploader) end(ctx context.Context, id jobs.ID, l *liveLog) {
	u.mu.Lock()
	delete(u.running, id)
	isWatched := l.isWatched
	u.mu.Unlock()
	if !isWatched {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), logTimeout)
	defer cancel()
	for range maxFinalUploads {
		if isRejected := u.upload(ctx, id, l, true); !isRejected {
			return
		}
	}
}

// run uploads the new bytes of watched attempts until ctx is done.
func (u *logUploader) run(ctx context.Context) {
	for ctx.Err() == nil {
		u.mu.Lock()
		watched := u.watched
		u.mu.Unlock()
		if len(watched) == 0 {
			select {
			case <-u.wake:
			case <-ctx.Done():
			}
			continue
		}
		for _, id := range watched {
			u.mu.Lock()
			l := u.running[id]
			u.mu.Unlock()
			if l != nil {
				limited, cancel := context.WithTimeout(ctx, logTimeout)
				u.upload(limited, id, l, false)
				cancel()
			}
		}
		_ = ctxtime.Sleep(ctx, logInterval) // the loop checks ctx
	}
}

// upload sends the bytes that follow the last receipt, and reports whether the node needs earlier bytes.
// An upload without bytes shows that the attempt is still running.
func (u *logUploader) upload(ctx context.Context, id jobs.ID, l *liveLog, isLast bool) (isRejected bool) {
	u.mu.Lock()
	from := l.received
	u.mu.Unlock()
	up := api.LogUpload{
		ID: id.String(), Worker: u.worker, Sequence: l.sequence, Ended: isLast,
		Stdout: chunkSince(&l.Stdout, from.Stdout), Stderr: chunkSince(&l.Stderr, from.Stderr),
	}
	if l.isDirect {
		up.Stdout.Note = "with --ungroup the program writes directly to the stdout and stderr of 'workmanager parallel'; --line-buffer keeps a log"
	}
	receipt, err := u.queue.UploadLog(ctx, up)
	if err != nil || !receipt.Watched { // the node reports a missing log to watchers
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	l.received = receipt
	return receipt.Stdout < up.Stdout.End() || receipt.Stderr < up.Stderr.End()
}

func chunkSince(t *command.Tail, offset int64) api.LogChunk {
	start, data := t.Since(offset)
	return api.LogChunk{Offset: start, Missing: max(start-offset, 0), Data: data}
}
