package browse

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/jobs/rights"
	peersync "workmanager/sync"
	"workmanager/web/api"
)

// This file reads the stdout and stderr of a job, attempt by attempt. An attempt's output comes from the live log that a
// run or a worker uploads (logrelay.go) or else, once it has ended, from the stored stderr and output.

const (
	logTopic = "log" // the peer query for a live log; the argument is a liveQuery as JSON
	// uploadWait is how long a run may take to begin or continue a live log. A read polls for the first
	// upload every uploadPoll.
	uploadWait = 2 * time.Second
	uploadPoll = 50 * time.Millisecond
	// workerSequence is the attemptKey.Sequence of a worker's live log, which has one attempt per lease.
	workerSequence = math.MaxInt64
)

// logCursor is how far a watcher has read. The zero value starts at the latest attempt. Its text and its JSON pass
// between nodes of different releases, so no field may change.
type logCursor struct {
	// Follower is a random ID of the watcher, or 0 before its first read.
	Follower uint32

	// The position in the streams.
	Attempt        attemptKey
	Stdout, Stderr int64 // offsets in Attempt
	HasEnded       bool  // Attempt was read to the end

	// The last outcome that the watcher has seen, so that none is shown twice.
	TryAt      int64  // the start of its jobs.Try, in Unix milliseconds
	FailureSum uint32 // the checksum of the stored log of the last failure
}

const logCursorFormat = "%x-%x-%x-%x-%x-%t-%x-%x"

func (c logCursor) String() string {
	return fmt.Sprintf(logCursorFormat, c.Follower, c.Attempt.Lease, c.Attempt.Sequence, c.Stdout, c.Stderr, c.HasEnded, c.TryAt, c.FailureSum)
}

func parseLogCursor(text string) (c logCursor, _ error) {
	if text == "" {
		return c, nil
	}
	_, err := fmt.Sscanf(text, logCursorFormat, &c.Follower, &c.Attempt.Lease, &c.Attempt.Sequence, &c.Stdout, &c.Stderr, &c.HasEnded, &c.TryAt, &c.FailureSum)
	if err != nil || c.String() != text || min(c.Stdout, c.Stderr) < 0 {
		return c, jobs.Invalid("query", "after", "value_error.cursor", "invalid cursor %q; pass the cursor of the previous response", jobs.Clip(text))
	}
	return c, nil
}

// isPast reports whether the watcher has moved beyond a live attempt. Reading a stored log moves the watcher past all
// attempts of that lease.
func (c *logCursor) isPast(k attemptKey) bool {
	return k.compare(c.Attempt) < 0 || k.Lease == c.Attempt.Lease && c.Attempt.Sequence == 0
}

func (c *logCursor) offsetsIn(k attemptKey) (stdout, stderr int64) {
	if k != c.Attempt {
		return 0, 0
	}
	return c.Stdout, c.Stderr
}

// hasRead reports whether the watcher is at the end of what a live attempt has written so far.
func (c *logCursor) hasRead(a *liveAttempt) bool {
	return a.Key == c.Attempt && a.Stdout.End() == c.Stdout && a.Stderr.End() == c.Stderr
}

// unread returns the live attempts that the watcher has yet to read. stored is the last lease whose log may be in the store.
func (c *logCursor) unread(attempts []liveAttempt, stored int) []liveAttempt {
	if len(attempts) == 0 {
		return nil
	}

	if c.Follower == 0 { // a new watcher gets only the latest attempt, from the store if that has it
		latest := attempts[len(attempts)-1:]
		if latest[0].Key.Lease <= stored {
			return nil
		}
		return latest
	}
	if len(attempts) > 1 && c.hasRead(&attempts[0]) {
		return attempts[1:]
	}
	return attempts
}

// Logs returns the part of a job's streams that follows a cursor, or for the cursor "" the end of the
// latest attempt's streams.
func (b *Browser) Logs(ctx context.Context, id jobs.ID, after string) (out api.JobLogs, err error) {
	c, err := parseLogCursor(after)
	if err != nil {
		return out, err
	}
	v, attempts, err := b.awaitLiveLog(ctx, id, c)
	if err != nil {
		return out, err
	}
	out.ID, out.State = id.String(), string(v.State())
	if v.Task == nil {
		b.relay.forget(id)
		out.Stdout.Note, out.Ended, out.Cursor = "the job was purged, with its logs", true, c.String()
		return out, nil
	}

	out.Waiting = noLiveLogReason(&v, attempts)
	stored := lastEndedLease(&v)
	attempts = c.unread(attempts, stored)
	if c.Follower == 0 {
		c.Follower = max(rand.Uint32(), 1)
	}

	isBehind := false // more live bytes are ready or expected
	if len(attempts) > 0 {
		a := &attempts[0]
		isBehind = len(attempts) > 1 || !a.Ended && a.Silence < uploadWait
		if a.Key != c.Attempt || a.Stdout.End() > c.Stdout || a.Stderr.End() > c.Stderr {
			out.NewAttempt, out.Stdout, out.Stderr = a.Key != c.Attempt && c.Attempt.Lease > 0, a.Stdout, a.Stderr
			// This response has new live bytes. Leave the stored log for a later response if the attempt is still
			// running, or if the stored log belongs to a later lease.
			isBehind = isBehind || !a.Ended || a.Key.Lease < stored
		}
		c.Attempt, c.Stdout, c.Stderr, c.HasEnded = a.Key, a.Stdout.End(), a.Stderr.End(), a.Ended
		if a.Key.Lease > stored { // all recorded tries precede this attempt
			_, c.TryAt = lastTry(v.Task)
		}
	}
	if !isBehind {
		err = b.finishAttempt(ctx, &v, &c, &out)
	}
	out.Ended, out.Cursor = v.Ended() && !isBehind, c.String()
	return out, err
}

// lastEndedLease returns the number of a job's last lease that has ended.
func lastEndedLease(v *jobs.View) int {
	if v.Leased {
		return v.Task.Attempt - 1
	}
	return v.Task.Attempt
}

// lastTry returns the last ended attempt and its start in Unix milliseconds, or zero values.
func lastTry(t *jobs.Task) (try jobs.Try, at int64) {
	if n := len(t.Tries); n > 0 {
		try = t.Tries[n-1]
	}
	return try, max(try.At.UnixMilli(), 0)
}

// lacksLiveLog reports whether a job is running, but the running attempt is not among the live attempts.
func lacksLiveLog(v *jobs.View, attempts []liveAttempt) bool {
	return v.Leased && (len(attempts) == 0 || attempts[len(attempts)-1].Key.Lease < v.Task.Attempt)
}

func noLiveLogReason(v *jobs.View, attempts []liveAttempt) string {
	switch {
	case !lacksLiveLog(v, attempts):
		return ""
	case !v.Task.IsRun(v.Worker):
		return fmt.Sprintf("The job is running on worker %s. A handler process's log follows within seconds while you watch, and a command's when the attempt ends. "+
			"A worker inside an application uploads none: look in its own log.", cmp.Or(v.Worker, "(unnamed)"))
	case time.Since(v.Task.Since) >= uploadWait:
		return "The job's run has sent no live log: it may be stopped or unreachable. The logs appear when the attempt ends."
	}
	return ""
}

// awaitLiveLog returns a job and its live attempts from a cursor on. If a run's job has just become watched,
// awaitLiveLog waits for the first upload. It does not wait for a worker, which learns of the watch only at its next
// renewal. It reads the job's state before its log: the last bytes are uploaded before the outcome is reported, so if
// the job has ended, the log is complete.
func (b *Browser) awaitLiveLog(ctx context.Context, id jobs.ID, c logCursor) (jobs.View, []liveAttempt, error) {
	for {
		v, err := b.Commit.Job(ctx, id)
		if err == nil && v.Kind == "" {
			err = jobs.Errorf(jobs.CodeNotCompleted, "job %s is a hash job and has no logs", id)
		}
		if err != nil || v.Task == nil {
			return v, nil, err
		}

		q := liveQuery{ID: id, Owner: v.Owner, Run: v.Task.Tags.Run, IsOpen: v.Leased, After: c, reader: rights.OwnerOf(ctx)}
		// A run's jobs are often short, so start watching such a job while it is still queued.
		if q.Run != "" {
			q.IsOpen = !v.Ended()
		}

		attempts, age, err := b.relay.read(q)
		// The read fails if there are too many watches. For a run's job, return that error. For any other job, ignore
		// it: the log then appears when the attempt ends.
		if err != nil && q.Run != "" {
			return v, nil, err
		}

		attempts = mergeAttempts(attempts, b.readPeerLog(ctx, q))
		if !lacksLiveLog(&v, attempts) || !v.Task.IsRun(v.Worker) || age >= uploadWait {
			return v, attempts, nil
		}
		if err := ctxtime.Sleep(ctx, uploadPoll); err != nil {
			return v, nil, err
		}
	}
}

// readPeerLog returns a job's live log at the peer, to which the run may be connected, or nil if
// the peer does not answer.
func (b *Browser) readPeerLog(ctx context.Context, q liveQuery) []liveAttempt {
	if !b.Commit.Pair.Connected() {
		return nil
	}
	attempts, err := peersync.QueryJSON[[]liveAttempt](ctx, b.Commit.Pair, logTopic, q)
	if err != nil { // noLiveLogReason tells the user that the live log is missing
		return nil
	}
	return attempts
}

func (b *Browser) serveLog(ctx context.Context, q liveQuery) ([]liveAttempt, error) {
	if offset := min(q.After.Stdout, q.After.Stderr); offset < 0 {
		return nil, jobs.Errorf(jobs.CodeMalformed, "invalid query for a log: negative offset %d", offset)
	}
	q.reader = rights.OwnerOf(ctx)
	attempts, _, err := b.relay.read(q)
	return attempts, err
}

// mergeAttempts returns the attempts of both nodes in order. If both have an attempt, the more recent copy is kept.
func mergeAttempts(ours, theirs []liveAttempt) []liveAttempt {
	all := append(ours, theirs...)
	slices.SortFunc(all, func(x, y liveAttempt) int {
		return cmp.Or(x.Key.compare(y.Key), jobs.CompareBool(y.Ended, x.Ended), cmp.Compare(x.Silence, y.Silence))
	})
	return slices.CompactFunc(all, func(x, y liveAttempt) bool { return x.Key == y.Key })
}

// finishAttempt adds the outcome of the job's last ended attempt to out, unless c is past that attempt. It also adds the
// stored bytes that the live log did not have.
func (b *Browser) finishAttempt(ctx context.Context, v *jobs.View, c *logCursor, out *api.JobLogs) error {
	try, tryAt := lastTry(v.Task)
	lease := lastEndedLease(v)
	// A completed job has no error to show, even if its last recorded attempt is a lost lease. Nor has a job that waits,
	// whose last attempt is not recorded.
	if v.Rank == jobs.Completed || v.Task.WaitsFor() != nil {
		try = jobs.Try{}
	} else if tryAt == c.TryAt || lease < c.Attempt.Lease {
		return nil
	}

	c.TryAt, out.Error = tryAt, try.Error
	if try.Lost || lease < c.Attempt.Lease {
		return nil
	}
	if lease == c.Attempt.Lease && c.HasEnded {
		return b.addWorkerOutput(ctx, v, c, out)
	}

	if lease > c.Attempt.Lease {
		out.NewAttempt, c.Stdout, c.Stderr = c.Attempt.Lease > 0, 0, 0
	}
	c.Attempt, c.HasEnded = attemptKey{Lease: lease}, true
	return b.readStoredLog(ctx, v, c, out)
}

// addWorkerOutput adds a completed job's output to a live log from a worker, which has only stderr.
func (b *Browser) addWorkerOutput(ctx context.Context, v *jobs.View, c *logCursor, out *api.JobLogs) (err error) {
	if v.Rank == jobs.Completed && c.Attempt.Sequence == workerSequence {
		c.Attempt.Sequence = 0
		out.Stdout, err = b.readOutputEnd(ctx, v, 0)
	}
	return err
}

// readStoredLog sets the chunks of out to the stored streams from the offsets of c on.
func (b *Browser) readStoredLog(ctx context.Context, v *jobs.View, c *logCursor, out *api.JobLogs) error {
	stored, err := b.Store.Blobs.StoredLog(ctx, v.ID)
	if jobs.CodeOf(err) == jobs.CodeNotCompleted && v.Arriving != "" {
		err = jobs.Errorf(jobs.CodeUnavailable, "job %s is still being replicated from node %s: try again, or use that node", v.ID, v.Arriving).Retry(time.Second)
	}
	if err != nil {
		return err
	}

	// An attempt that prints nothing leaves the log of the previous attempt in place.
	log, sum := jobs.DecodeLog(stored), crc32.ChecksumIEEE(stored)
	isCompleted := v.Rank == jobs.Completed
	switch {
	case isCompleted && log.StdoutSize > 0:
	case isCompleted && len(stored) > 0 && sum == c.FailureSum:
		out.Stderr.Note = "stderr is empty, or the same as in the previous attempt"
	case log.IsStderrTruncated() && c.Stderr > 0: // the offset of the stored bytes is unknown
		out.Stderr.Note = "the live stderr broke off; 'workmanager job stderr' prints its last 64 KiB"
	default:
		if out.Stderr = chunkFrom(api.LogChunk{Data: log.Stderr}, c.Stderr); log.IsStderrTruncated() {
			out.Stderr.Note = "only the end of stderr is stored; earlier bytes are missing"
		} else if isCompleted && isQuotedByFailure(v.Task, stored) {
			out.Stderr.Note = "this stderr may be from an earlier attempt, which failed"
		}
	}

	if isCompleted {
		out.Stdout, err = b.readOutputEnd(ctx, v, c.Stdout)
		return err
	}

	if c.FailureSum = sum; len(log.Stdout) == 0 && log.StdoutSize > c.Stdout {
		out.Stdout.Note = fmt.Sprintf("stdout (%s) is binary, and was not stored", jobs.Plural(log.StdoutSize, "byte"))
	} else {
		out.Stdout = chunkFrom(api.LogChunk{Offset: log.StdoutSize - int64(len(log.Stdout)), Data: log.Stdout}, c.Stdout)
	}
	return nil
}

// isQuotedByFailure reports whether the error of any attempt ends with the last line of stderr, which suggests that
// stderr is from that failed attempt.
func isQuotedByFailure(t *jobs.Task, stderr []byte) bool {
	stderr = bytes.TrimSpace(stderr)
	line := string(stderr[bytes.LastIndexByte(stderr, '\n')+1:])
	return line != "" && slices.ContainsFunc(t.Tries, func(try jobs.Try) bool { return strings.HasSuffix(try.Error, line) })
}

// readOutputEnd returns the tail of a completed job's output from offset on, or a note on why it is not shown.
func (b *Browser) readOutputEnd(ctx context.Context, v *jobs.View, offset int64) (api.LogChunk, error) {
	t := v.Task
	chunk := api.LogChunk{Offset: offset}
	isDeleted := t.Expired || v.Expired
	switch {
	case t.Output.Size == 0 && offset == 0 && t.Tags.Run != "" && t.Tags.Label == "parallel":
		chunk.Note = "no stdout is stored: the job printed none, or 'workmanager parallel' passed it on without a copy"
	case t.Output.Size <= offset:
	case t.Tags.Run != "" && t.Tags.Output != "":
		chunk.Note = fmt.Sprintf("stdout (%s) was written to the --out file %q", jobs.Plural(t.Output.Size, "byte"), t.Tags.Output)
	case isDeleted:
		why := cmp.Or(t.OutputLoss, "it was delivered to the submitter, has expired, or was deleted early to make room (--min-retention)")
		chunk.Note = fmt.Sprintf("stdout (%s) was deleted from the node: %s", jobs.Plural(t.Output.Size, "byte"), why)
	}
	if isDeleted || t.Output.Size <= offset {
		return chunk, nil
	}

	f, err := b.Tasks.Blobs.Output(ctx, v.ID)
	if jobs.CodeOf(err) == jobs.CodeNotCompleted { // deleted just now, or damaged
		chunk.Note = cmp.Or(chunk.Note, err.Error())
		return chunk, nil
	} else if err != nil {
		return chunk, err
	}
	defer f.Body.Close() //nolint:errcheck // read-only

	chunk.Offset = max(offset, f.Size-jobs.MaxLiveLogBytes)
	if chunk.Missing = chunk.Offset - offset; chunk.Missing > 0 {
		chunk.Note = cmp.Or(chunk.Note, "'workmanager job output' prints all of stdout")
	}
	if _, err = f.Body.Seek(chunk.Offset, io.SeekStart); err == nil {
		chunk.Data, err = io.ReadAll(io.LimitReader(f.Body, jobs.MaxLiveLogBytes))
	}
	return chunk, err
}

// UploadLog stores a part of the live log of one of the caller's own jobs, if the job is watched. Only the
// holder of the job's lease can begin an attempt.
func (b *Browser) UploadLog(ctx context.Context, id jobs.ID, up api.LogUpload) (api.LogReceipt, error) {
	tasks, err := b.Store.TaskTable.Tasks(ctx, []jobs.ID{id})
	if err != nil {
		return api.LogReceipt{}, err
	}
	lease := 0
	if t := tasks[id]; t.Phase == jobs.Leased && t.Worker == up.Worker {
		lease = t.Attempt
	}
	return b.relay.store(id, rights.OwnerOf(ctx), lease, &up), nil
}

// Watched returns the tickets whose job is watched. The caller checks the right to use them.
func (b *Browser) Watched(tickets []string) (watched []string) {
	if b.relay.isEmpty() {
		return nil
	}
	for _, ticket := range tickets {
		if id, err := b.Store.Leases.TicketJob(ticket); err == nil && b.relay.isWatched(id) {
			watched = append(watched, ticket)
		}
	}
	return watched
}

// UploadLeaseLog stores a part of the live log of a current lease, if the job is watched.
func (b *Browser) UploadLeaseLog(l *jobs.TaskLease, part api.LeaseLog) api.LogReceipt {
	up := api.LogUpload{Worker: l.Task.Worker, Sequence: workerSequence, Stderr: part.Stderr, Ended: part.Ended}
	return b.relay.store(l.Job.ID, l.Job.Owner, l.Task.Attempt, &up)
}
