package hashchain

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// ComputeAll returns the final values of chains (iterated SHA-512). Each core advances several chains at
// once, one per SIMD lane. progress receives the index and finished iterations of each active chain about
// five times a second, possibly from several goroutines at once.
func ComputeAll(ctx context.Context, chains []Chain[int], progress func(i int, done uint64)) ([][64]byte, error) {
	values := make([][64]byte, len(chains))
	var next atomic.Int64
	var wg sync.WaitGroup
	for range min(runtime.GOMAXPROCS(0), len(chains)) {
		wg.Go(func() {
			// Limit the lanes to one core's share of the chains, so that all cores are used even if there are few chains.
			e := NewExecutor[int](min(Lanes(), 1+(len(chains)-1)/runtime.GOMAXPROCS(0)))
			lastProgress := time.Now()
			for ctx.Err() == nil {
				for e.Free() > 0 {
					i := int(next.Add(1)) - 1
					if i >= len(chains) {
						break
					}
					c := chains[i]
					c.Tag = i
					e.Add(c)
				}

				e.Advance(Chunk)
				for _, c := range e.Done() {
					values[c.Tag] = c.Value
					progress(c.Tag, c.Done)
				}
				if e.Active() == 0 && int(next.Load()) >= len(chains) {
					return
				}

				if time.Since(lastProgress) > 200*time.Millisecond {
					for c := range e.All() {
						progress(c.Tag, c.Done)
					}
					lastProgress = time.Now()
				}
			}
		})
	}

	wg.Wait()
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return values, nil
}

// SerialRate measures the iterations per second of a single chain on a single core. The result is the
// best of ten 10 ms windows, since other load can only lower the rate.
func SerialRate(ctx context.Context) (best float64) {
	for range 10 {
		best = max(best, Rate(ctx, 1, 10*time.Millisecond))
	}
	return best
}
