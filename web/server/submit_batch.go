package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/web/api"
	"workmanager/web/api/wire"
	"workmanager/web/server/admission"
	"workmanager/web/server/upload"
)

// How a batch is split. Queue.Enqueue gets one chunk per call.
const (
	maxChunkLines    = 1000            // maximum lines per chunk
	batchInFlight    = 3               // chunks being committed at once
	batchReadBytes   = 256 << 10       // bytes per read
	batchIdleTimeout = 5 * time.Minute // time allowed for a line to arrive
	spoolWriteBytes  = 32 << 10        // bytes per write
)

// The memory of a batch.
const (
	// batchBytes is reserved from the memory budget while a batch is open, for its read buffer and its replies.
	batchBytes = batchReadBytes + spoolMemory/2
	// maxChunkBytes bounds the estimated memory of a chunk, apart from its last line.
	maxChunkBytes = 4 << 20
	hashLineBytes = 512 // the job, its outcome and its reply
)

// chunk is a run of consecutive lines of a batch that are committed together.
type chunk struct {
	lines  []chunkLine
	jobs   []jobs.Job
	specs  []jobs.TaskSpec    // program jobs
	bytes  int64              // estimated memory
	claims []*admission.Claim // the reservations for that memory, made when the chunk is queued

	// isOrdered means that the chunk is committed only after all earlier ones, because a line has a group or
	// its own idempotency key. If two lines have the same key, the first must create the job.
	isOrdered bool
}

// chunkLine is one line: a job of the chunk, or an error.
type chunkLine struct {
	line      int64
	err       error  // if nil, the line is the next element of the chunk's jobs or specs
	isProgram bool   // the line is a program job, and so is in specs
	group     string // "" if the line has none, or could not be read that far
}

func (c *chunk) add(l chunkLine) {
	c.lines = append(c.lines, l)
	c.bytes += int64(len(l.group))
	c.isOrdered = c.isOrdered || l.group != ""
}

var (
	chunks       = sync.Pool{New: func() any { return new(chunk) }}
	lineBuffers  = sync.Pool{New: func() any { return new([batchReadBytes]byte) }}
	replyBuffers = sync.Pool{New: func() any { return new([]byte) }}
)

// batchRequest parses and commits the lines of one request.
type batchRequest struct {
	s      *submitServer
	ctx    context.Context //nolint:containedctx // scoped to one request
	ack    jobs.Ack
	key    string // idempotency key of the whole batch, or ""
	owner  string // owner of the batch's jobs
	worker string // if ttl is not 0, the new program jobs are leased to this worker
	ttl    time.Duration
	memory *admission.Allowance

	refused wire.RefusedGroups // groups with a refused line; no lock: only ordered chunks use it, one at a time

	parents     []jobs.ID   // by line, from api.HeaderParent; only with jobs=true
	sawDiskFull atomic.Bool // a line was refused for lack of space; see closeIfDiskFull
}

// batchStream is a streamed batch, with three concurrent stages, each a method. The parse stage reads lines into
// openChunk. Several goroutines of the submit stage each take a chunk, commit it, and put its replies into the spool
// in chunk order. The send stage writes the replies to the client.
type batchStream struct {
	*batchRequest
	stop         context.CancelFunc
	rc           *http.ResponseController
	body         *upload.Body
	isAuthorized func() bool // reports whether the caller's credentials are still valid
	spool        *spool
	lineMemory   *admission.Allowance // memory for a line that is longer than batchReadBytes

	mu            sync.Mutex // guards the rest
	changed       sync.Cond
	openChunk     *chunk // filled by parse, not yet taken by submit
	takenChunks   int64  // number of chunks that submit has taken
	spooledChunks int64  // chunks whose replies are in the spool
	isParseDone   bool   // parse is done
	aborted       bool   // the replies can no longer be sent
}

// batch serves POST /v1/jobs/batch. The request has one job per line, and the response has one reply per line,
// in the same order. Both are streamed concurrently.
func (s *submitServer) batch(w http.ResponseWriter, r *http.Request) error {
	if err := s.gate.AcceptsUpload(r); err != nil {
		return err
	}
	if err := checkLinesBody(r); err != nil {
		return err
	}
	p := params{r: r}
	req := &batchRequest{s: s, ctx: r.Context(), ack: p.ack(), key: p.key(), owner: rights.OwnerOf(r.Context()), memory: s.transport.allowanceOf(w, r)}
	req.worker, req.ttl = p.requestedLease()
	wantsJobs := p.flag("jobs")
	isOrdered := p.flag("ordered") // a streamed batch always is
	if err := p.problems.err(); err != nil {
		return err
	}
	warnOfIgnoredHeaders(w, r, "give each line the member headers")

	if wantsJobs {
		return req.serveJobs(w, r, isOrdered)
	}
	b := &batchStream{batchRequest: req, isAuthorized: func() bool { return s.gate.StillAuthorized(r) }, rc: responseController(w)}
	for _, kind := range []admission.Place{admission.PlaceWait, admission.PlaceBatch} {
		release, err := s.gate.Acquire(r.Context(), kind, 1)
		if err != nil {
			return err
		}
		defer release()
	}
	b.lineMemory = s.gate.NewAllowance(r)
	defer b.lineMemory.Release()
	if err := b.memory.ReserveStream(r.Context(), batchBytes); err != nil {
		return err
	}
	b.body = s.transport.uploads.OpenLines(b.rc, r, batchIdleTimeout, admission.MeterOf(r.Context()))
	defer b.body.Close()

	_ = b.rc.EnableFullDuplex() // HTTP/2 is always full duplex, and tests without a connection do not need it
	_ = b.rc.SetWriteDeadline(time.Time{})
	h := w.Header()
	h["Content-Type"] = headerNDJSON
	h["Cache-Control"] = headerNoStore
	h[api.HeaderBatch] = headerBatchJobs
	h["X-Accel-Buffering"] = headerNoBuffer

	b.ctx, b.stop = context.WithCancel(r.Context())
	defer b.stop()
	b.changed.L = &b.mu
	b.spool = newSpool(s.spillDir, b.rc, &s.spooledBytes)
	b.spool.isWithholding = admission.IsForwarded(r) // nginx stops forwarding a body once the response has begun
	var stages sync.WaitGroup
	b.startStage(&stages, "parse", b.parse)
	for range batchInFlight {
		b.startStage(&stages, "submit", b.submit)
	}
	stages.Go(func() { b.waitUntilSpooled(); b.spool.end() })

	if err := b.send(w); err != nil {
		b.abort()
	}
	stages.Wait()
	if b.openChunk != nil { // no stage took the chunk
		b.openChunk.discard()
	}
	b.spool.close()
	if b.aborted { // possible even if b.send succeeded: it may have seen the end of the spool before the abort
		panic(http.ErrAbortHandler) // the response is truncated, and must not look complete
	}
	if !b.body.Drain() {
		// In full-duplex mode, net/http would keep reading the body while it waits for the next request, and
		// panic if the body ended at that moment. The response has started, so it is too late to send
		// Connection: close.
		closeAfterResponse(w)
	}
	return nil
}

// startStage runs f; a panic ends only this batch.
func (b *batchStream) startStage(wg *sync.WaitGroup, name string, f func()) {
	wg.Go(func() {
		defer func() {
			if p := recover(); p != nil {
				b.s.log.Error("panic in a batch", "stage", name, "panic", p, "stack", string(debug.Stack()))
				b.abort()
			}
		}()
		f()
	})
}

// abort ends all stages when the replies can no longer be sent.
func (b *batchStream) abort() {
	b.stop()
	b.mu.Lock()
	b.aborted = true
	b.changed.Broadcast()
	b.mu.Unlock()
	b.spool.close()
	b.body.Interrupt()
}

// waitUntilSpooled waits until every chunk's replies are in the spool.
func (b *batchStream) waitUntilSpooled() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for !b.aborted && !(b.isParseDone && b.openChunk == nil && b.spooledChunks == b.takenChunks) {
		b.changed.Wait()
	}
}

// parse reads lines until the body ends, and queues them for submit after each read.
func (b *batchStream) parse() {
	mem := lineBuffers.Get().(*[batchReadBytes]byte)
	defer lineBuffers.Put(mem)
	buf := mem[:]
	reader := lineReader{max: b.s.limits.DataBytes, receive: b.receive}
	c := chunks.Get().(*chunk)
	start, end := 0, 0
	line := int64(0) // the number of the line that begins at start
	most := int64(b.s.limits.BatchJobs)
	skipping := false // the line is too long, so the rest of it is discarded
	var stopErr error // why the batch ended before its body did

	defer func() {
		b.spool.markBodyEnded()
		if stopErr != nil {
			c.add(chunkLine{line: line + 1, err: stopErr})
		}
		b.queueChunk(c)
		b.mu.Lock()
		b.isParseDone = true
		b.changed.Broadcast()
		b.mu.Unlock()
	}()
	for {
		isMidLine := end > start || skipping // part of a line has been read
		n, err := b.body.Read(buf[end:])
		if !b.isAuthorized() {
			stopErr = admission.ErrRevoked()
			return
		}
		scanned := end
		end += n
		if !isMidLine || bytes.IndexByte(buf[scanned:end], '\n') >= 0 {
			b.body.LineMoved()
		}
		for {
			i := bytes.IndexByte(buf[scanned:end], '\n')
			if i < 0 {
				break
			}
			text := buf[start : scanned+i]
			start, scanned = scanned+i+1, scanned+i+1
			if line >= most {
				stopErr = errBatchTooLong(most)
				return
			}
			if line == 0 && !skipping && opensArray(text) { // in a JSON array, only the last element would parse as a line
				stopErr = errArrayBody
				return
			}
			line++
			if !skipping {
				b.parseLine(c, &reader, line, text)
			}
			skipping = false
			if len(c.lines) >= maxChunkLines || c.bytes >= maxChunkBytes {
				if !b.queueChunk(c) {
					return
				}
				c = chunks.Get().(*chunk)
			}
		}
		switch {
		case err == io.EOF:
			if end > start && !skipping {
				if line >= most {
					stopErr = errBatchTooLong(most)
					return
				}
				line++
				b.parseLine(c, &reader, line, buf[start:end])
			}
			return
		case err != nil:
			stopErr = err
			return
		}
		if start == end || skipping {
			start, end = 0, 0
		} else if end-start > b.s.limits.BatchLineBytes {
			c.add(chunkLine{line: line + 1, err: b.errLineTooLong(), group: reader.groupOf(buf[start:end])})
			skipping = true
			start, end = 0, 0
		} else if end == len(buf) {
			if start > 0 {
				end = copy(buf, buf[start:end])
				start = 0
			} else {
				if buf, stopErr = b.growLineBuffer(buf); stopErr != nil {
					return
				}
			}
		}
		if len(buf) > batchReadBytes && end-start < batchReadBytes { // the long line has ended
			end = copy(mem[:], buf[start:end])
			buf, start = mem[:], 0
			reader.decoded = nil
			b.lineMemory.Release()
		}
		if !b.queueChunk(c) {
			return
		}
		c = chunks.Get().(*chunk)
	}
}

// growLineBuffer returns a copy of buf of twice the size. The first call for a long line
// reserves memory for the maximum line length.
func (b *batchStream) growLineBuffer(buf []byte) ([]byte, error) {
	if len(buf) == batchReadBytes {
		longest := int64(min(b.s.limits.BatchLineBytes, admission.MaxClaim))
		err := b.lineMemory.AwaitLargeBody(b.ctx, 3*longest) // the buffer and the decoded data
		if err != nil {
			return nil, err
		}
		b.lineMemory.WatchBody(b.body)
	}
	return append(buf, make([]byte, len(buf))...), nil
}

func releaseClaims(claims []*admission.Claim) {
	for _, c := range claims {
		c.Release()
	}
}

func errBatchTooLong(most int64) error {
	return upload.TooLarge("the batch has more than %d lines, which is the limit; send the rest in another", most)
}

func (b *batchRequest) errLineTooLong() error {
	return upload.TooLarge("the line has more than %d bytes, which is the limit; send this job by itself, or, if the line holds many jobs, send one per line with curl --data-binary (-d removes line breaks)", b.s.limits.BatchLineBytes)
}

// parseLine adds a line to c. A blank line is counted but gets no reply.
func (b *batchRequest) parseLine(c *chunk, reader *lineReader, line int64, text []byte) {
	text = bytes.TrimPrefix(text, []byte(upload.ByteOrderMark)) // a batch may consist of several concatenated files
	if skipSpace(text, 0) == len(text) {
		return
	}
	if len(text) > b.s.limits.BatchLineBytes {
		c.add(chunkLine{line: line, err: b.errLineTooLong(), group: reader.groupOf(text)})
		return
	}

	l, err := reader.read(text)
	switch {
	case err != nil:
		c.bytes += lineItemBytes + decodedFactor*int64(len(err.Error()))
	case l.isProgram:
		c.bytes += 2*lineItemBytes + decodedFactor*int64(min(len(text), maxMemberBytes))
	default:
		c.bytes += hashLineBytes
	}

	if err == nil {
		c.isOrdered = c.isOrdered || l.key != ""
		if l.key == "" && b.key != "" && l.Group.Mode != jobs.Unique {
			l.key = b.key + "/" + strconv.FormatInt(line, 10)
		}
		if l.isProgram {
			l.Worker, l.TTL = b.worker, b.ttl
			if line <= int64(len(b.parents)) {
				l.Parent = b.parents[line-1]
			}
			if err = b.s.prepareProgramJob(b.ctx, &l); err == nil {
				c.specs = append(c.specs, l.TaskSpec)
			} else {
				releaseUploads(&l.TaskSpec)
			}
			c.add(chunkLine{line: line, err: err, isProgram: true, group: l.Group.Key})
			return
		}

		var j jobs.Job
		if j, err = b.s.newJob(b.ctx, &l, b.owner); err == nil {
			c.jobs = append(c.jobs, j)
		}
	}

	c.add(chunkLine{line: line, err: err, group: l.Group.Key})
}

// receive stores the input of a program job.
func (b *batchRequest) receive(data []byte) (jobs.Upload, error) {
	return b.s.receiveBytes(b.ctx, data)
}

// queueChunk passes c to submit, merging it into the open chunk if there is one. It waits until c fits, and
// returns false if the batch was aborted.
func (b *batchStream) queueChunk(c *chunk) bool {
	if len(c.lines) == 0 {
		chunks.Put(c)
		return true
	}

	reserved, err := b.memory.AwaitClaim(b.ctx, c.bytes)
	if err != nil {
		b.abort()
	}
	if reserved != nil {
		c.claims = append(c.claims, reserved)
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	for {
		switch {
		case b.aborted:
			c.discard()
			return false
		case b.openChunk == nil:
			b.openChunk = c
			b.changed.Broadcast()
			return true
		case len(b.openChunk.lines)+len(c.lines) <= maxChunkLines && b.openChunk.bytes+c.bytes <= maxChunkBytes:
			b.openChunk.bytes += c.bytes
			b.openChunk.claims = append(b.openChunk.claims, c.claims...)
			b.openChunk.lines = append(b.openChunk.lines, c.lines...)
			b.openChunk.jobs = append(b.openChunk.jobs, c.jobs...)
			b.openChunk.specs = append(b.openChunk.specs, c.specs...)
			b.openChunk.isOrdered = b.openChunk.isOrdered || c.isOrdered
			c.reset()
			chunks.Put(c)
			return true
		}
		b.changed.Wait()
	}
}

func (c *chunk) reset() {
	clear(c.lines) // let the errors be garbage collected
	clear(c.specs)
	*c = chunk{lines: c.lines[:0], jobs: c.jobs[:0], specs: c.specs[:0]}
}

// release releases the uploads of the chunk's program jobs.
func (c *chunk) release() {
	for i := range c.specs {
		releaseUploads(&c.specs[i])
	}
}

// discard releases the inputs and the memory of a chunk that will not be committed.
func (c *chunk) discard() {
	c.release()
	releaseClaims(c.claims)
}

// submit commits chunks until there are no more.
func (b *batchStream) submit() {
	mem := replyBuffers.Get().(*[]byte)
	defer replyBuffers.Put(mem)
	for {
		b.mu.Lock()
		for b.openChunk == nil && !b.isParseDone && !b.aborted {
			b.changed.Wait()
		}
		c := b.openChunk
		if c == nil || b.aborted {
			b.mu.Unlock()
			return
		}
		b.openChunk = nil
		turn := b.takenChunks // the chunk's position in the order of replies
		b.takenChunks++
		b.changed.Broadcast()
		for c.isOrdered && b.spooledChunks != turn && !b.aborted {
			b.changed.Wait()
		}
		if b.aborted { // an earlier chunk may still be committing
			b.mu.Unlock()
			c.discard()
			return
		}
		b.mu.Unlock()

		replies := b.commit(c, (*mem)[:0])
		*mem = replies

		b.mu.Lock()
		for b.spooledChunks != turn && !b.aborted {
			b.changed.Wait()
		}
		b.mu.Unlock()
		if !b.spool.put(replies) {
			return
		}
		b.mu.Lock()
		b.spooledChunks++
		b.changed.Broadcast()
		b.mu.Unlock()
	}
}

// commit makes a chunk durable and appends its replies to out.
func (b *batchStream) commit(c *chunk, out []byte) []byte {
	defer releaseClaims(c.claims)

	hashOutcomes, err := b.submitChecked(len(c.jobs), func() ([]jobs.Outcome, error) { return b.s.queue.Enqueue(b.ctx, c.jobs, b.ack) })
	if err != nil {
		hashOutcomes = refuseAll(len(c.jobs), err)
	}

	programOutcomes := b.submitInOrder(c)
	c.release()

	for _, l := range c.lines {
		switch {
		case l.err != nil:
			out = b.appendOutcome(out, l.line, &jobs.Outcome{Err: l.err})
		case l.isProgram:
			out = b.appendOutcome(out, l.line, &programOutcomes[0])
			programOutcomes = programOutcomes[1:]
		default:
			out = b.appendOutcome(out, l.line, &hashOutcomes[0])
			hashOutcomes = hashOutcomes[1:]
		}
	}

	if err == nil { // the chunk is not reused after an error, because the queue may still refer to c.jobs
		c.reset()
		chunks.Put(c)
	}
	return out
}

// appendOutcome appends the reply to a line.
func (b *batchRequest) appendOutcome(out []byte, line int64, o *jobs.Outcome) []byte {
	if o.Err == nil {
		return appendReply(out, line, o)
	}
	if jobs.CodeOf(o.Err) == jobs.CodeDiskFull {
		b.sawDiskFull.Store(true)
	}
	if e, ok := errors.AsType[*jobs.Error](o.Err); ok && e.Written {
		return appendDurabilityError(out, line, o)
	}
	return appendError(b.ctx, b.s.log, out, line, o.Err)
}

// submitSpecs commits program jobs. Tasks.Submit gets a copy of the specs, because chunk.release modifies them.
func (b *batchRequest) submitSpecs(specs []jobs.TaskSpec) ([]jobs.Outcome, error) {
	return b.submitChecked(len(specs), func() ([]jobs.Outcome, error) { return b.s.tasks.Submit(b.ctx, slices.Clone(specs), b.ack) })
}

// submitChecked calls submit, which commits n jobs, and checks that it returns n outcomes. It does nothing if n is 0.
func (b *batchRequest) submitChecked(n int, submit func() ([]jobs.Outcome, error)) ([]jobs.Outcome, error) {
	if n == 0 {
		return nil, nil
	}
	found, err := submit()
	err = maskIfDisconnected(b.ctx, b.s.log, err)
	if err == nil && len(found) != n {
		err = fmt.Errorf("%d outcomes for %d jobs", len(found), n)
	}
	if err != nil && jobs.CodeOf(err) == jobs.CodeInternal { // logged once, not for every line
		b.s.log.Error("a chunk of a batch failed", "jobs", n, "err", err)
		err = jobs.Errorf(jobs.CodeInternal, "internal error")
	}
	return found, err
}

// send writes the replies to the client, and flushes whenever the spool is empty.
func (b *batchStream) send(w http.ResponseWriter) error {
	var buf [spoolWriteBytes]byte
	for {
		n, more, err := b.spool.take(buf[:])
		if err != nil {
			return fmt.Errorf("take replies: %w", err)
		}
		if n == 0 {
			return nil
		}

		if b.sawDiskFull.Load() {
			closeAfterResponse(w) // also works after the header is sent; the remaining lines are still answered
		}
		b.spool.beforeWrite()
		if _, err := w.Write(buf[:n]); err != nil {
			return fmt.Errorf("send replies: %w", err)
		}
		if !more {
			if err := b.rc.Flush(); err != nil && !errors.Is(err, http.ErrNotSupported) {
				return fmt.Errorf("send replies: %w", err)
			}
		}
	}
}
