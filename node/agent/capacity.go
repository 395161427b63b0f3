package agent

import (
	"context"
	"sync"

	"workmanager/web/client"
)

// capacity accounts for the cores and memory of a worker. While a job waits for resources, the
// worker requests no other jobs, so that a large job cannot starve. It is safe for concurrent use.
type capacity struct {
	has client.Needs

	mu       sync.Mutex // guards the rest
	cores    int        // in use
	memory   int64
	requests int           // open requests for a job
	waiting  int           // jobs that wait for cores or memory
	change   chan struct{} // closed when a count above decreases
}

func newCapacity(has client.Needs) *capacity { return &capacity{has: has, change: make(chan struct{})} }

// beginRequest waits until a core is free for another job. It returns false if ctx ends first.
func (c *capacity) beginRequest(ctx context.Context) bool {
	return c.wait(ctx, func() bool {
		if c.waiting > 0 || c.cores+c.requests >= c.has.Cores {
			return false
		}
		c.requests++
		return true
	})
}

// endRequest ends a lease request without a job.
func (c *capacity) endRequest() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests--
	c.broadcast()
}

// reserve ends a successful lease request, and waits for the job's cores and memory.
func (c *capacity) reserve(ctx context.Context, n client.Needs) (free func(), err error) {
	cores, memory := min(max(n.Cores, 1), c.has.Cores), n.Memory
	if c.has.Memory > 0 {
		memory = min(memory, c.has.Memory)
	}
	c.mu.Lock()
	c.requests--
	c.waiting++
	c.mu.Unlock()
	ok := c.wait(ctx, func() bool {
		if c.cores+cores > c.has.Cores || c.has.Memory > 0 && c.memory+memory > c.has.Memory {
			return false
		}
		c.cores += cores
		c.memory += memory
		return true
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting--
	c.broadcast()
	if !ok {
		return nil, context.Cause(ctx)
	}
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.cores -= cores
		c.memory -= memory
		c.broadcast()
	}, nil
}

func (c *capacity) wait(ctx context.Context, try func() bool) bool {
	for ctx.Err() == nil {
		c.mu.Lock()
		ok, change := try(), c.change
		c.mu.Unlock()
		if ok {
			return true
		}
		select {
		case <-change:
		case <-ctx.Done():
		}
	}
	return false
}

func (c *capacity) broadcast() {
	close(c.change)
	c.change = make(chan struct{})
}
