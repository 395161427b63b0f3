package pairtest

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"workmanager/jobs/lib/ctxtime"
)

// timeSpan is the time from start until just before end.
type timeSpan struct{ start, end time.Time }

// freeze makes n stand still for the next d, as under SIGSTOP, and returns at once. Its clocks stop and then jump to
// the true time, and nothing passes between the nodes. Its goroutines keep running, because one that blocked with a
// mutex would stop the virtual time. So a client must not call n while isFrozen. Any goroutine may call freeze.
func (n *virtualNode) freeze(d time.Duration) {
	n.p.logf("freeze %s for %v", n, d)
	n.lastFreeze.Store(&timeSpan{n.systemNow(), time.Now().Add(d)})
	n.uplink.pause(d)
	n.peer.uplink.pause(d)
}

// systemNow returns the true time, or the start of the current freeze.
func (n *virtualNode) systemNow() time.Time {
	now := time.Now()
	if f := n.lastFreeze.Load(); f != nil && now.Before(f.end) {
		return f.start
	}
	return now
}

func (n *virtualNode) isFrozen() bool {
	f := n.lastFreeze.Load()
	return f != nil && time.Now().Before(f.end)
}

// awaitAwake waits until n is not frozen. Any goroutine may call it.
func (n *virtualNode) awaitAwake() {
	for n.isFrozen() {
		time.Sleep(time.Until(n.lastFreeze.Load().end))
	}
}

// repeatPauses freezes each of the nodes for 0.3 to 3 s after every 0.5 to 4 s, until stop is called. All are awake
// when stop returns.
func (p *virtualPair) repeatPauses(nodes ...*virtualNode) (stop func()) {
	ctx, cancel := context.WithCancel(p.ctx)
	var pausers sync.WaitGroup
	for _, n := range nodes {
		rng := rand.New(rand.NewPCG(p.rng.Uint64(), 0)) // p.rng is not safe for concurrent use
		millis := func(low, high int) time.Duration { return time.Duration(low+rng.IntN(high-low+1)) * time.Millisecond }
		pausers.Go(func() {
			for ctxtime.Sleep(ctx, millis(500, 4000)) == nil {
				n.freeze(millis(300, 3000))
				n.awaitAwake()
			}
		})
	}
	p.pending.Go(pausers.Wait)
	return func() {
		cancel()
		pausers.Wait()
	}
}
