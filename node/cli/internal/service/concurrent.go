package service

import (
	"context"
	"sync"
	"sync/atomic"
)

// forEach calls f for 0 to n-1 on at most limit goroutines and waits for the calls. No call
// starts after ctx is done.
func forEach(ctx context.Context, n, limit int, f func(i int)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range min(n, limit) {
		wg.Go(func() {
			for ctx.Err() == nil { // checked before an index is claimed, so that none is skipped
				i := int(next.Add(1)) - 1
				if i >= n {
					return
				}
				f(i)
			}
		})
	}
	wg.Wait()
}

// forEachOrdered calls work like forEach and passes the results to done in index order. No work starts
// after an error, and the first error in index order cancels the remaining work.
func forEachOrdered[T any](ctx context.Context, n, limit int, work func(context.Context, int) (T, error), done func(int, T) error) error {
	type result struct {
		value T
		err   error
	}

	results := make([]chan result, n)
	for i := range results {
		results[i] = make(chan result, 1)
	}

	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	wg.Go(func() {
		starting, stopStarting := context.WithCancel(ctx)
		defer stopStarting()
		forEach(starting, n, limit, func(i int) {
			value, err := work(ctx, i)
			if err != nil {
				stopStarting()
			}
			results[i] <- result{value, err}
		})
	})

	for i := range results {
		select {
		case r := <-results[i]:
			if r.err == nil {
				r.err = done(i, r.value)
			}
			if r.err != nil {
				return r.err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}

	return nil
}
