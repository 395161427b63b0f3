package admission

import (
	"context"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
)

// A pool is a part of the memory budget. Large requests have their own pools, so that they do not
// delay small ones such as renewals. The pools are ordered as declared below. A request waits only for a pool
// that comes after all those in which it holds memory, so requests cannot deadlock.
type pool int

const (
	poolStreams     pool = iota // buffers of uploads, downloads and batches
	poolSmallBodies             // bodies that are read into memory
	poolLargeBodies
	poolSmallWork // decoded requests, and responses being built or sent
	poolLargeWork
	poolChannelBodies // the requests of channels, of any size, so that they delay no others
	poolChannelWork
	poolCount
)

// pools gives each pool's limit per caller (its share). The node's limit is jobs.CallerShare times as high.
var pools = [poolCount]struct {
	share int64
	name  string
}{
	poolStreams:     {32 << 20, "uploads, downloads and batches"},
	poolSmallBodies: {8 << 20, "small request bodies"},
	poolLargeBodies: {32 << 20, "large request bodies"},
	poolSmallWork:   {8 << 20, "small requests and responses"},
	poolLargeWork:   {32 << 20, "large requests and responses"},

	poolChannelBodies: {4 << 20, "request bodies of channels and texts"},
	poolChannelWork:   {8 << 20, "requests and responses of channels and texts"},
}

const (
	// FreeBytes is the largest reservation that is exempt from the budget. A connection alone uses more memory.
	FreeBytes = 16 << 10
	// MaxClaim caps a claim below a large pool's per-caller limit, so that any single request can be admitted.
	MaxClaim = 24 << 20
	// memoryWait is how long a request waits for memory before it is rejected.
	memoryWait = 5 * time.Second
	// A transfer that moves less than StallBytes in stallTimeout is aborted if another request needs its memory.
	StallBytes    = 64 << 10
	stallTimeout  = 4 * time.Second
	stallInterval = 250 * time.Millisecond // time between checks for stalled transfers
)

// budget bounds the memory that requests hold, for the node and for each caller. A caller is a token,
// or without one an address. The zero budget is ready, and safe for concurrent use.
type budget struct {
	mu    sync.Mutex // guards pools and all claims
	pools [poolCount]poolState
}

type poolState struct {
	total     int64
	byCaller  map[accountKey]int64
	granted   map[*Claim]struct{}
	waiting   []*Claim  // in order of arrival
	checkedAt time.Time // when abortStalled last looked for stalled transfers
}

// Claim is a reservation of memory in a pool. A nil claim is valid and holds nothing.
type Claim struct {
	owner *Allowance
	pool  pool
	bytes int64
	ready chan struct{} // closed when a waiting claim is granted
}

func (p *poolState) exceedsCallerLimit(c *Claim) bool {
	return p.byCaller[c.owner.caller]+c.bytes > pools[c.pool].share
}

func (p *poolState) isFull(c *Claim) bool {
	return p.total+c.bytes > pools[c.pool].share*jobs.CallerShare
}

func (p *poolState) add(caller accountKey, bytes int64) {
	p.total += bytes
	p.byCaller[caller] += bytes
	if p.byCaller[caller] == 0 {
		delete(p.byCaller, caller)
	}
}

func (p *poolState) grant(c *Claim) {
	if p.granted == nil {
		p.granted, p.byCaller = map[*Claim]struct{}{}, map[accountKey]int64{}
	}
	p.granted[c] = struct{}{}
	p.add(c.owner.caller, c.bytes)
}

// grantWaiting grants waiting claims in order. A caller that has reached its limit does not delay others.
func (p *poolState) grantWaiting() {
	if len(p.waiting) == 0 {
		return
	}

	isAtCallerLimit := map[accountKey]bool{}
	isFull := false
	p.waiting = slices.DeleteFunc(p.waiting, func(c *Claim) bool {
		switch {
		case isFull || isAtCallerLimit[c.owner.caller]:
		case p.exceedsCallerLimit(c):
			isAtCallerLimit[c.owner.caller] = true
		case p.isFull(c):
			isFull = true
		default:
			p.grant(c)
			close(c.ready)
			return true
		}
		return false
	})
}

// abortStalled aborts the stalled transfers whose memory a waiting claim needs.
func (p *poolState) abortStalled(now time.Time) {
	if now.Sub(p.checkedAt) < stallInterval {
		return
	}
	p.checkedAt = now

	isWaiting := map[accountKey]bool{}
	isFull := false
	for _, c := range p.waiting {
		isWaiting[c.owner.caller] = true
		if p.isFull(c) && !p.exceedsCallerLimit(c) {
			isFull = true
		}
	}

	for c := range p.granted {
		if isFull || isWaiting[c.owner.caller] {
			c.owner.abortIfStalled(now)
		}
	}
}

// limitError returns the error that names the limit which c has reached.
func (p *poolState) limitError(c *Claim) error {
	limit := pools[c.pool]
	// If the pool has room and the caller already holds memory, c probably waits behind an earlier claim of that caller.
	isBehindOwnClaim := !p.isFull(c) && p.byCaller[c.owner.caller] > 0
	if p.exceedsCallerLimit(c) || isBehindOwnClaim {
		return jobs.Errorf(jobs.CodeLimited, "%s: more than %d MiB of memory for %s, the limit per caller; send fewer at once",
			c.owner.caller, limit.share>>20, limit.name).Retry(BusyRetry)
	}
	return jobs.Errorf(jobs.CodeBusy, "the node already uses %d MiB of memory for %s, which is the limit",
		limit.share*jobs.CallerShare>>20, limit.name).Retry(BusyRetry)
}

// tryAcquire grants c if it fits now. It skips ahead of waiting claims, because c's memory is already in use.
func (b *budget) tryAcquire(c *Claim) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := &b.pools[c.pool]
	if p.exceedsCallerLimit(c) || p.isFull(c) {
		return p.limitError(c)
	}
	p.grant(c)
	return nil
}

// acquire grants c, waiting for up to memoryWait.
func (b *budget) acquire(ctx context.Context, c *Claim) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := &b.pools[c.pool]
	if len(p.waiting) == 0 && !p.exceedsCallerLimit(c) && !p.isFull(c) {
		p.grant(c)
		return nil
	}

	c.ready = make(chan struct{})
	p.waiting = append(p.waiting, c)
	p.grantWaiting()

	deadline := time.Now().Add(memoryWait)
	tick := time.NewTicker(stallInterval)
	defer tick.Stop()
	for {
		if _, ok := p.granted[c]; ok {
			return nil
		}

		now := time.Now()
		err := context.Cause(ctx)
		if err == nil && !now.Before(deadline) {
			err = p.limitError(c)
		}
		if err != nil {
			p.waiting = slices.DeleteFunc(p.waiting, func(other *Claim) bool { return other == c })
			p.grantWaiting()
			return err
		}

		p.abortStalled(now)
		b.mu.Unlock()
		select {
		case <-c.ready:
		case <-tick.C:
		case <-ctx.Done():
		}
		b.mu.Lock()
	}
}

// overdraw grants c even if that exceeds the pool's limits.
func (b *budget) overdraw(c *Claim) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pools[c.pool].grant(c)
}

// resize replaces an estimate by the true size, which may exceed the per-caller limit.
func (c *Claim) resize(bytes int64) {
	if c == nil {
		return
	}

	b := &c.owner.gate.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	p := &b.pools[c.pool]
	if _, ok := p.granted[c]; !ok {
		return
	}

	p.add(c.owner.caller, bytes-c.bytes)
	c.bytes = bytes
	if bytes == 0 {
		delete(p.granted, c)
	}
	p.grantWaiting()
}

// Release returns the memory. It may be called more than once.
func (c *Claim) Release() { c.resize(0) }

// MemoryInUse returns the bytes that requests hold, and the number of claims and callers that the budget
// tracks. Both are 0 when no request is in progress.
func (g *Gate) MemoryInUse() (bytes int64, entries int) {
	g.budget.mu.Lock()
	defer g.budget.mu.Unlock()
	for i := range g.budget.pools {
		p := &g.budget.pools[i]
		bytes += p.total
		entries += len(p.granted) + len(p.waiting) + len(p.byCaller)
	}
	return bytes, entries
}
