package run

import (
	"context"
	"sync"
	"syscall"
	"time"
)

const (
	// aheadTime is for how long the jobs that were submitted keep the programs busy, so that
	// none waits for the disk.
	aheadTime = 200 * time.Millisecond
	maxAhead  = 1000
)

// pace bounds the jobs that are submitted and have not ended. Of short ones there are
// many, and of long ones hardly more than run.
type pace struct {
	places int
	ahead  int           // at most so many besides those
	most   int           // so many at any time, if it is not 0
	more   chan struct{} // has a token if there may be room

	mu   sync.Mutex // guards the rest
	n    int
	seen int           // programs that have ended
	mean time.Duration // of the latest programs, about
}

func (p *pace) init(places, ahead, most int) {
	p.ahead = ahead
	p.places, p.most, p.mean, p.more = places, most, aheadTime/4, make(chan struct{}, 1)
}

// begin waits until there is room for a job. It returns false if ctx is done before.
func (p *pace) begin(ctx context.Context) bool {
	for {
		p.mu.Lock()
		most := p.most
		if most == 0 {
			trusted := min(4*(p.places+p.seen), p.ahead) // one quick program says little of the next
			most = p.places + max(min(int(int64(p.places)*int64(aheadTime)/int64(max(p.mean, time.Microsecond))), trusted), 1)
		}
		room := p.n < most
		if room {
			p.n++
		}
		p.mu.Unlock()
		if room {
			return ctx.Err() == nil
		}
		select {
		case <-p.more:
		case <-ctx.Done():
			return false
		}
	}
}

// open returns how many jobs have begun and not ended.
func (p *pace) open() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.n
}

func (p *pace) end() {
	p.mu.Lock()
	p.n--
	p.mu.Unlock()
	p.wake()
}

func (p *pace) wake() {
	select {
	case p.more <- struct{}{}:
	default:
	}
}

// took records the time of a program.
func (p *pace) took(d time.Duration) {
	p.mu.Lock()
	p.seen++
	p.mean += (d - p.mean) / time.Duration(min(p.seen, 8))
	p.mu.Unlock()
	p.wake()
}

// spareJobs returns how many jobs that do not run may be open, by the limit on open files. One
// with a large output has it open twice, both ends of a connection, and another while it waits
// to be printed.
func spareJobs(places int) int {
	const ofNode, ofPlace, ofJob = 32, 12, 6
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return maxAhead
	}
	return min((int(min(limit.Cur, 1<<20))-ofNode-places*ofPlace)/ofJob, maxAhead)
}
