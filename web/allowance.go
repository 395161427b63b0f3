package web

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/upload"
)

// This file connects requests to the memory budget. Handlers read with openBody or readBody, call
// reserve before they build a large result, and write with reply or send.

// What requests are estimated to hold.
const (
	// The buffers of a download, of an upload that is only hashed, and of one that is stored.
	downloadBytes     = 64 << 10
	hashedUploadBytes = 128 << 10
	storedUploadBytes = 320 << 10
	// decodedFactor relates JSON text to the decoder's copy of it and the decoded values.
	decodedFactor = 3
	// smallBodyBytes and smallWorkBytes are the largest claims on the small pools. Every renewal fits.
	smallBodyBytes = maxRenewalsBody
	smallWorkBytes = 512 << 10

	// The bytes per item of a response, including its row and the buffers of the encoder.
	jobItemBytes    = 24 << 10 // with the errors of all its attempts
	groupItemBytes  = 16 << 10
	lineItemBytes   = 1 << 10 // a line of NDJSON and its reply
	barItemBytes    = 1 << 10
	resultItemBytes = 400
	pulledItemBytes = 128 // the response is streamed
)

// transport reads request bodies and writes responses within the memory budget. It is safe for concurrent use.
type transport struct {
	budget  budget
	garbage garbageLimiter
	uploads *upload.Pool
	refused *refusalCounts
}

// allowance is the memory of one request. It is released when the request ends.
type allowance struct {
	transport *transport
	caller    accountKey
	// Only the handler's goroutine uses these.
	stream, body, work *claim

	mu      sync.Mutex // guards the transfer below
	abort   func()     // ends the current transfer; nil without one
	moved   int        // bytes since movedAt
	movedAt time.Time
}

type allowanceKey struct{}

// allowanceOf returns the allowance of a request, which is created on first use.
func (t *transport) allowanceOf(w http.ResponseWriter, r *http.Request) *allowance {
	own := w.(*response)
	if own.allowance == nil {
		own.allowance = t.newAllowance(r)
	}
	return own.allowance
}

func (t *transport) newAllowance(r *http.Request) *allowance {
	if a := admissionOf(r.Context()); a != nil && a.known {
		return &allowance{transport: t, caller: accountOf(a.caller)}
	}
	return &allowance{transport: t, caller: accountKey{addr: addrOf(r)}}
}

func (a *allowance) release() {
	a.watch(nil)
	a.stream.release()
	a.body.release()
	a.work.release()
}

// acquire waits for bytes of a pool.
func (a *allowance) acquire(ctx context.Context, from pool, bytes int64) (*claim, error) {
	if bytes <= freeBytes {
		return nil, nil
	}
	c := &claim{owner: a, pool: from, bytes: min(bytes, maxClaim)}
	if err := a.transport.budget.acquire(ctx, c); err != nil {
		return nil, a.countRefusal(err)
	}
	a.transport.garbage.beforeAllocating(c.bytes)
	return c, nil
}

func (a *allowance) countRefusal(err error) error {
	if jobs.CodeOf(err) == jobs.CodeLimited {
		a.transport.refused.count(refusedMemory)
	}
	return err
}

func bodyPool(bytes int64) pool {
	if bytes <= smallBodyBytes {
		return poolSmallBodies
	}
	return poolLargeBodies
}

func workPool(bytes int64) pool {
	if bytes <= smallWorkBytes {
		return poolSmallWork
	}
	return poolLargeWork
}

// reserveBody waits for the memory of a body, which replaces an earlier reservation.
func (a *allowance) reserveBody(ctx context.Context, bytes int64) error {
	c, err := a.acquire(ctx, bodyPool(bytes), bytes)
	a.body.release()
	a.body = c
	return err
}

// reserve waits for the memory of what a handler is about to decode or build, which replaces an
// earlier reservation.
func (a *allowance) reserve(ctx context.Context, bytes int64) (err error) {
	a.work.release()
	a.work, err = a.acquire(ctx, workPool(bytes), bytes)
	return err
}

// tryReserve is like reserve, but does not wait. It is for memory that is already in use.
func (a *allowance) tryReserve(bytes int64) error {
	a.work.release()
	a.work = nil
	if bytes <= freeBytes {
		return nil
	}
	c := &claim{owner: a, pool: workPool(bytes), bytes: min(bytes, maxClaim)}
	if err := a.transport.budget.tryAcquire(c); err != nil {
		return err
	}
	a.work = c
	a.transport.garbage.beforeAllocating(c.bytes)
	return nil
}

// reserve is allowance.reserve for n items, in a function that was passed to handle or handleJSON.
func reserve(ctx context.Context, n int, itemBytes int64) error {
	a, ok := ctx.Value(allowanceKey{}).(*allowance)
	if !ok { // a query of the peer
		return nil
	}
	return a.reserve(ctx, int64(n)*itemBytes)
}

// watch starts a transfer that abort can end. A nil abort means that no transfer is in progress.
func (a *allowance) watch(abort func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.abort = abort
	if abort != nil {
		a.moved, a.movedAt = 0, time.Now()
	}
}

// recordProgress notes that n bytes were transferred.
func (a *allowance) recordProgress(n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.moved += n
	if a.moved >= stallBytes {
		a.moved, a.movedAt = 0, time.Now()
	}
}

func (a *allowance) abortIfStalled(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.abort != nil && now.Sub(a.movedAt) >= stallTimeout {
		a.abort()
	}
}

var errStalled = jobs.Errorf(jobs.CodeLimited,
	"the body arrived at less than %d KiB in %v, the limit while other requests wait for memory; send fewer at once", stallBytes>>10, stallTimeout)

// watchBody makes the reading of b the current transfer.
func (a *allowance) watchBody(b *upload.Body) {
	a.watch(func() { b.Abort(errStalled) })
	b.Observe(a.recordProgress, func() {
		a.watch(nil)
		a.stream.release()
	})
}

// watchResponse makes the writing of the response the current transfer.
func (a *allowance) watchResponse(rc *http.ResponseController) {
	a.watch(func() { _ = rc.SetWriteDeadline(time.Unix(1, 0)) }) // not supported in tests without a connection
}

// hasTinyBody reports whether the body of r is too small to be counted.
func hasTinyBody(r *http.Request) bool {
	return r.ContentLength >= 0 && r.ContentLength <= upload.Small
}

// openBody returns the body of r, of at most limit bytes, for streaming. The caller must close it.
func (t *transport) openBody(w http.ResponseWriter, r *http.Request, limit int64) (*upload.Body, error) {
	return t.openStream(w, r, limit, storedUploadBytes)
}

// openStream is openBody for a reader whose buffers have the given size.
func (t *transport) openStream(w http.ResponseWriter, r *http.Request, limit, buffers int64) (*upload.Body, error) {
	b, err := t.uploads.Open(controller(w), r, limit, admissionOf(r.Context()))
	if err != nil || hasTinyBody(r) {
		return b, err
	}
	a := t.allowanceOf(w, r)
	if a.stream, err = a.acquire(r.Context(), poolStreams, buffers); err != nil {
		b.Close()
		return nil, err
	}
	a.watchBody(b)
	return b, nil
}

// readBody returns the whole body of r, of at most limit bytes, and reserves the memory for decoding it.
func (t *transport) readBody(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	b, err := t.uploads.Open(controller(w), r, limit, admissionOf(r.Context()))
	if err != nil {
		return nil, err
	}
	defer b.Close()
	if hasTinyBody(r) {
		text, err := readUpTo(b, nil, r.ContentLength)
		if err != nil || int64(len(text)) <= r.ContentLength {
			return text, err
		}
		return readUpTo(b, text, limit) // only a request that did not come from net/http
	}
	sizes := []int64{upload.Small, smallBodyBytes, limit} // a body of unknown length is probably small
	if r.ContentLength > 0 {
		sizes = []int64{r.ContentLength}
	}
	a := t.allowanceOf(w, r)
	var text []byte
	for _, size := range sizes {
		size = min(size, limit)
		a.watch(nil)
		if err := a.reserveBody(r.Context(), size); err != nil {
			return nil, err
		}
		a.watchBody(b)
		if text, err = readUpTo(b, text, size); err != nil {
			return nil, err
		}
		if int64(len(text)) <= size {
			break
		}
	}
	a.body.resize(int64(cap(text)))
	return text, a.reserve(r.Context(), decodedFactor*int64(len(text)))
}

// readUpTo appends to text until r ends or text has more than size bytes.
func readUpTo(r io.Reader, text []byte, size int64) ([]byte, error) {
	const growth, first = 16, 1 << 20 // little is allocated for bytes that never arrive
	for int64(len(text)) <= size {
		if len(text) == cap(text) {
			next := min(size, max(first, growth*int64(len(text))))
			text = append(make([]byte, 0, next+1), text...)
		}
		n, err := r.Read(text[len(text):cap(text)])
		text = text[:len(text)+n]
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, err
		}
	}
	return text, nil
}

// holdResponse charges an encoded response in place of the request's reservations. Without a reservation
// and without room, a read is rejected; the response to a change must be sent in any case.
func (t *transport) holdResponse(w http.ResponseWriter, r *http.Request, body []byte) error {
	size := int64(cap(body))
	if size <= freeBytes && w.(*response).allowance == nil {
		return nil
	}
	a := t.allowanceOf(w, r)
	a.body.release()
	switch {
	case size <= freeBytes:
		a.work.release()
	case a.work != nil:
		a.work.resize(size)
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		if err := a.tryReserve(size); err != nil {
			return a.countRefusal(err)
		}
		a.work.resize(size)
	default:
		a.work = &claim{owner: a, pool: workPool(size), bytes: size}
		t.budget.overdraw(a.work)
	}
	return nil
}

// send writes a response body that holdResponse has charged, and reports whether the client took it.
func (t *transport) send(w http.ResponseWriter, r *http.Request, body []byte) bool {
	if len(body) <= freeBytes {
		_, err := w.Write(body)
		return err == nil
	}
	a := t.allowanceOf(w, r)
	a.watchResponse(controller(w))
	defer a.watch(nil)
	for len(body) > 0 {
		n, err := w.Write(body[:min(len(body), stallBytes)])
		if err != nil {
			return false
		}
		body = body[n:]
	}
	return true
}

// reserveDownload waits for the buffers that sending a file of that size needs.
func (t *transport) reserveDownload(w http.ResponseWriter, r *http.Request, size int64) (err error) {
	if size <= freeBytes {
		return nil
	}
	a := t.allowanceOf(w, r)
	if a.stream, err = a.acquire(r.Context(), poolStreams, downloadBytes); err != nil {
		return err
	}
	a.watchResponse(controller(w))
	return nil
}

// serveFile writes a blob, or the requested range.
func (t *transport) serveFile(w http.ResponseWriter, r *http.Request, f *jobs.File) error {
	if err := t.reserveDownload(w, r, f.Size); err != nil {
		return err
	}
	setFileHeaders(w.Header(), f)
	if !oneRange(r.Header.Values("Range"), f.Size) {
		r.Header.Del("Range") // servers may ignore Range
	}
	http.ServeContent(&deadlineWriter{ResponseWriter: w, rc: controller(w)}, r, "", time.Time{}, f.Body)
	return nil
}
