package run

import (
	"sync"
	"time"
)

const (
	// maxBatchDelay is how long a batch may wait to fill up after the previous batch. A lone
	// request never waits.
	maxBatchDelay  = 100 * time.Millisecond
	batchDelayStep = 5 * time.Millisecond
)

// batcher combines concurrent requests into one call. A node commits a hundred small jobs about
// as fast as one.
type batcher[Req, Resp any] struct {
	send     func([]Req) ([]Resp, error) // returns one response for each request
	maxSize  int
	mayDelay func(pending int) bool // reports whether the run has enough programs ready to stay busy meanwhile

	mu        sync.Mutex // guards the rest
	pending   []*call[Req, Resp]
	isSending bool
}

type call[Req, Resp any] struct {
	request  Req
	response Resp
	err      error
	done     chan struct{}
}

func (b *batcher[Req, Resp]) do(request Req) (Resp, error) {
	c := &call[Req, Resp]{request: request, done: make(chan struct{})}
	b.mu.Lock()
	b.pending = append(b.pending, c)
	if !b.isSending {
		b.isSending = true
		go b.sendAll() // ends when no request is pending
	}
	b.mu.Unlock()
	<-c.done
	return c.response, c.err
}

func (b *batcher[Req, Resp]) sendAll() {
	for batch := b.take(); len(batch) > 0; batch = b.take() {
		requests := make([]Req, len(batch))
		for i, c := range batch {
			requests[i] = c.request
		}
		responses, err := b.send(requests)
		for i, c := range batch {
			if c.err = err; err == nil {
				c.response = responses[i]
			}
			close(c.done)
		}
		for deadline := time.Now().Add(maxBatchDelay); b.shouldWait() && time.Now().Before(deadline); {
			time.Sleep(batchDelayStep)
		}
	}
}

func (b *batcher[Req, Resp]) take() []*call[Req, Resp] {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := min(len(b.pending), b.maxSize)
	batch := b.pending[:n:n]
	b.pending, b.isSending = b.pending[n:], n > 0
	return batch
}

func (b *batcher[Req, Resp]) shouldWait() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.pending) < b.maxSize && b.mayDelay(len(b.pending))
}
