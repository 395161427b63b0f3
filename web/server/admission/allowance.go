package admission

import (
	"context"
	"net/http"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/web/server/upload"
)

// SmallBodyBytes and smallWorkBytes are the largest reservations made in the memory pools for small requests.
const (
	SmallBodyBytes = 128 << 10
	smallWorkBytes = 512 << 10
)

// Allowance is the memory of one request: the buffers of a stream, a body that is read whole, and the work
// of decoding it or building a response. It must be released when the request ends.
type Allowance struct {
	gate   *Gate
	caller accountKey
	// Only the handler's goroutine uses these.
	stream, body, work *Claim
	isChannel          bool

	mu                 sync.Mutex // guards the fields below, which track the body or response being transferred
	abort              func()     // ends the current transfer; nil if none is in progress
	bytesSinceProgress int        // bytes since progressAt
	progressAt         time.Time
}

// NewAllowance returns an empty allowance that is charged to the caller of r.
func (g *Gate) NewAllowance(r *http.Request) *Allowance {
	if a := admissionOf(r.Context()); a != nil && a.isAuthenticated {
		return &Allowance{gate: g, caller: accountOf(a.caller)}
	}
	return &Allowance{gate: g, caller: accountKey{addr: AddrOf(r)}}
}

// Release returns all memory. The allowance can be used again.
func (a *Allowance) Release() {
	a.watch(nil)
	a.stream.Release()
	a.body.Release()
	a.work.Release()
}

// acquire reserves the given number of bytes in a pool, waiting if necessary. Up to FreeBytes need no claim.
func (a *Allowance) acquire(ctx context.Context, from pool, bytes int64) (*Claim, error) {
	if bytes <= FreeBytes {
		return nil, nil
	}
	c := &Claim{owner: a, pool: from, bytes: min(bytes, MaxClaim)}
	if err := a.gate.budget.acquire(ctx, c); err != nil {
		return nil, a.CountRefusal(err)
	}
	a.gate.garbage.beforeAllocating(c.bytes)
	return c, nil
}

// CountRefusal counts err in the metrics if it is a per-caller limit error, and returns err.
func (a *Allowance) CountRefusal(err error) error {
	if jobs.CodeOf(err) == jobs.CodeLimited {
		a.gate.refused.count(refusedMemory)
	}
	return err
}

// UseChannelPools makes later reservations of bodies and work use the pools for channels.
func (a *Allowance) UseChannelPools() { a.isChannel = true }

func (a *Allowance) bodyPool(bytes int64) pool {
	if a.isChannel {
		return poolChannelBodies
	}
	if bytes <= SmallBodyBytes {
		return poolSmallBodies
	}
	return poolLargeBodies
}

func (a *Allowance) workPool(bytes int64) pool {
	if a.isChannel {
		return poolChannelWork
	}
	if bytes <= smallWorkBytes {
		return poolSmallWork
	}
	return poolLargeWork
}

// ReserveStream waits for the buffers of an upload, a download or a batch.
func (a *Allowance) ReserveStream(ctx context.Context, bytes int64) (err error) {
	a.stream, err = a.acquire(ctx, poolStreams, bytes)
	return err
}

// ReserveBody waits for the memory of a body, which replaces an earlier reservation.
func (a *Allowance) ReserveBody(ctx context.Context, bytes int64) error {
	c, err := a.acquire(ctx, a.bodyPool(bytes), bytes)
	a.body.Release()
	a.body = c
	return err
}

// Reserve waits for the memory of what a handler is about to decode or build, which replaces an
// earlier reservation.
func (a *Allowance) Reserve(ctx context.Context, bytes int64) (err error) {
	a.work.Release()
	a.work, err = a.acquire(ctx, a.workPool(bytes), bytes)
	return err
}

// TryReserve is like Reserve, but does not wait. It is for memory that is already in use. TryReserve does not
// count its error in the metrics: a caller that rejects the request because of it must call CountRefusal.
func (a *Allowance) TryReserve(bytes int64) error {
	a.work.Release()
	a.work = nil
	if bytes <= FreeBytes {
		return nil
	}
	c := &Claim{owner: a, pool: a.workPool(bytes), bytes: min(bytes, MaxClaim)}
	if err := a.gate.budget.tryAcquire(c); err != nil {
		return err
	}
	a.work = c
	a.gate.garbage.beforeAllocating(c.bytes)
	return nil
}

// ResizeBody replaces the estimate that was passed to ReserveBody by the true size.
func (a *Allowance) ResizeBody(bytes int64) { a.body.resize(bytes) }

// Resize replaces the estimate that was passed to Reserve by the true size.
func (a *Allowance) Resize(bytes int64) { a.work.resize(bytes) }

// await waits for memory in a pool until ctx is done. Batches use it, since they are throttled, not rejected.
func (a *Allowance) await(ctx context.Context, from pool, bytes int64) (*Claim, error) {
	if bytes <= FreeBytes {
		return nil, nil
	}
	for {
		c := &Claim{owner: a, pool: from, bytes: min(bytes, MaxClaim)}
		if err := a.gate.budget.acquire(ctx, c); err == nil {
			return c, nil
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
}

// AwaitLargeBody waits for the memory of a large body until ctx is done. The allowance must hold no body.
func (a *Allowance) AwaitLargeBody(ctx context.Context, bytes int64) (err error) {
	a.body, err = a.await(ctx, poolLargeBodies, bytes)
	return err
}

// AwaitClaim waits, until ctx is done, for memory that the caller must release separately from the allowance.
// It is safe for concurrent use.
func (a *Allowance) AwaitClaim(ctx context.Context, bytes int64) (*Claim, error) {
	return a.await(ctx, poolLargeWork, bytes)
}

// HoldResponse replaces the request's reservations with the size of its encoded response. A GET or HEAD is rejected if
// it has reserved no memory for its response and none is free. The response to any other method is always sent, even
// if that exceeds the budget.
func (a *Allowance) HoldResponse(method string, size int64) error {
	a.body.Release()
	switch {
	case size <= FreeBytes:
		a.work.Release()
	case a.work != nil:
		a.work.resize(size)
	case method == http.MethodGet || method == http.MethodHead:
		if err := a.TryReserve(size); err != nil {
			return a.CountRefusal(err)
		}
		a.work.resize(size)
	default:
		a.work = &Claim{owner: a, pool: a.workPool(size), bytes: size}
		a.gate.budget.overdraw(a.work)
	}
	return nil
}

// watch starts monitoring a transfer. The function abort is called to end the transfer if it stalls. A nil
// abort means that no transfer is in progress.
func (a *Allowance) watch(abort func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.abort = abort
	if abort != nil {
		a.bytesSinceProgress, a.progressAt = 0, time.Now()
	}
}

// RecordProgress notes that n bytes were transferred.
func (a *Allowance) RecordProgress(n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.bytesSinceProgress += n
	if a.bytesSinceProgress >= StallBytes {
		a.bytesSinceProgress, a.progressAt = 0, time.Now()
	}
}

func (a *Allowance) abortIfStalled(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.abort != nil && now.Sub(a.progressAt) >= stallTimeout {
		a.abort()
	}
}

var errStalled = jobs.Errorf(jobs.CodeLimited,
	"the body arrived at less than %d KiB in %v, the limit while other requests wait for memory; send fewer at once", StallBytes>>10, stallTimeout)

// WatchBody monitors the reading of b, so that it can be aborted if it stalls.
func (a *Allowance) WatchBody(b *upload.Body) {
	a.watch(func() { b.Abort(errStalled) })
	b.Observe(a.RecordProgress, func() {
		a.watch(nil)
		a.stream.Release()
	})
}

// WatchResponse monitors the writing of the response, so that it can be aborted if it stalls.
func (a *Allowance) WatchResponse(rc *http.ResponseController) {
	a.watch(func() { _ = rc.SetWriteDeadline(time.Unix(1, 0)) }) // not supported in tests without a connection
}

// StopWatching stops monitoring the current transfer, which can then no longer be aborted as stalled.
func (a *Allowance) StopWatching() { a.watch(nil) }

// HasTinyBody reports whether the body of r is too small to count against the memory budget.
func HasTinyBody(r *http.Request) bool {
	return r.ContentLength >= 0 && r.ContentLength <= upload.Small
}
