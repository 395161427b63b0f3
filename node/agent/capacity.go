package agent

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"

	"workmanager/web/client"
)

// capacity is the cores and the memory of a worker. A job takes what it needs, and waits
// until that is free; meanwhile the worker asks for no others, or a large job would
// wait for ever. It is safe for concurrent use.
type capacity struct {
	has client.Needs

	mu      sync.Mutex // guards the rest
	cores   int        // in use
	memory  int64
	asking  int           // calls that wait for a job
	waiting int           // jobs that wait for their places
	change  chan struct{} // closed when one of these falls
}

func newCapacity(has client.Needs) *capacity { return &capacity{has: has, change: make(chan struct{})} }

// ask waits until a core is free to ask a job for. It returns false if ctx ends before.
func (p *capacity) ask(ctx context.Context) bool {
	return p.wait(ctx, func() bool {
		if p.waiting > 0 || p.cores+p.asking >= p.has.Cores {
			return false
		}
		p.asking++
		return true
	})
}

// asked ends what ask has begun, if no job came.
func (p *capacity) asked() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.asking--
	p.changed()
}

// take ends what ask has begun with a job, and waits for its places. free gives them back.
func (p *capacity) take(ctx context.Context, n client.Needs) (free func(), err error) {
	cores, memory := min(max(n.Cores, 1), p.has.Cores), n.Memory
	if p.has.Memory > 0 {
		memory = min(memory, p.has.Memory)
	}
	p.mu.Lock()
	p.asking--
	p.waiting++
	p.mu.Unlock()
	ok := p.wait(ctx, func() bool {
		if p.cores+cores > p.has.Cores || p.has.Memory > 0 && p.memory+memory > p.has.Memory {
			return false
		}
		p.cores += cores
		p.memory += memory
		return true
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting--
	p.changed()
	if !ok {
		return nil, context.Cause(ctx)
	}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.cores -= cores
		p.memory -= memory
		p.changed()
	}, nil
}

func (p *capacity) wait(ctx context.Context, take func() bool) bool {
	for ctx.Err() == nil {
		p.mu.Lock()
		ok, change := take(), p.change
		p.mu.Unlock()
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

// changed wakes those that wait. p.mu is locked.
func (p *capacity) changed() {
	close(p.change)
	p.change = make(chan struct{})
}

// jobMachine returns what this machine has for jobs.
func jobMachine(cores int) client.Needs {
	return client.Needs{Cores: cores, Memory: MachineMemory(), Arch: runtime.GOARCH}
}

// MachineMemory returns how many bytes of memory there are for programs here, 0 if that is
// not known.
func MachineMemory() int64 {
	var kib, most int64
	if text, err := os.ReadFile("/proc/meminfo"); err == nil {
		if _, err := fmt.Sscanf(string(text), "MemTotal: %d kB", &kib); err == nil {
			most = kib << 10
		}
	}
	limit, _ := os.ReadFile("/sys/fs/cgroup/memory.max") // of a container; "max", or no file, without one
	if n, err := strconv.ParseInt(strings.TrimSpace(string(limit)), 10, 64); err == nil && n > 0 && (most == 0 || n < most) {
		return n
	}
	return most
}
