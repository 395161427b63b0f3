package run

import (
	"context"
	"sync"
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
	most   int           // so many at any time, if it is not 0
	more   chan struct{} // has a token if there may be room

	mu   sync.Mutex // guards the rest
	n    int
	seen int           // how many programs mean stands for, 8 at most
	mean time.Duration // of the latest programs, about
}

func (p *pace) init(places, most int) {
	p.places, p.most, p.mean, p.more = places, most, aheadTime/4, make(chan struct{}, 1)
}

// begin waits until there is room for a job. It returns false if ctx is done before.
func (p *pace) begin(ctx context.Context) bool {
	for {
		p.mu.Lock()
		most := p.most
		if most == 0 {
			most = p.places + max(min(int(int64(p.places)*int64(aheadTime)/int64(max(p.mean, time.Microsecond))), maxAhead), 1)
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
	p.seen = min(p.seen+1, 8)
	p.mean += (d - p.mean) / time.Duration(p.seen)
	p.mu.Unlock()
	p.wake()
}
