package ctxtime

import (
	"context"
	"time"
)

// WithGrace returns a context that ends d after ctx has ended, or after d if ctx has ended already.
func WithGrace(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if d <= 0 {
		return context.WithCancel(ctx)
	}
	late, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		_ = Sleep(late, d) // cancel in either case
		cancel()
	})
	return late, func() {
		stop()
		cancel()
	}
}
