package workloop

import (
	"context"
	"sync/atomic"
)

// HeaderSpotNotice marks the requests of a worker whose instance is about to end.
const HeaderSpotNotice = "Workmanager-Spot-Notice"

type spotNoticeKey struct{}

// WithSpotNotice returns a context whose requests carry HeaderSpotNotice once announce has been called.
func WithSpotNotice(parent context.Context) (ctx context.Context, announce func()) {
	hasNotice := new(atomic.Bool)
	return context.WithValue(parent, spotNoticeKey{}, hasNotice), func() { hasNotice.Store(true) }
}

// HasSpotNotice reports whether a notice has been announced for ctx.
func HasSpotNotice(ctx context.Context) bool {
	hasNotice, ok := ctx.Value(spotNoticeKey{}).(*atomic.Bool)
	return ok && hasNotice.Load()
}
