package admission

import (
	"context"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/web/server/auth"
)

// Credentials may be revoked or expire during a long request. An event stream then ends before its next
// event, and a batch ends before its next lines. A long poll fails with 401 within recheckInterval.
// Writes that were accepted earlier stay committed.

// recheckInterval is how often a long poll authenticates its caller again.
const recheckInterval = time.Second

// StillAuthorized reports whether the credentials of a long request are still valid.
func (g *Gate) StillAuthorized(r *http.Request) bool {
	was, isAuthenticated := auth.CallerOf(r.Context())
	if !isAuthenticated {
		return true
	}
	now, _ := auth.Authenticate(g.keeper, r)
	return now == was
}

// Recheck returns an error if the credentials were revoked while a large body arrived.
func (g *Gate) Recheck(r *http.Request) error {
	if !HasTinyBody(r) && !g.StillAuthorized(r) {
		return ErrRevoked()
	}
	return nil
}

// ErrRevoked returns the error for a request whose credentials are no longer valid.
func ErrRevoked() error {
	return jobs.Errorf(jobs.CodeAuth, "the credentials were revoked or expired during the request")
}

type authorizedKey struct{}

// Call calls f for the request r; ctx derives from the context of r. If f takes at least recheckInterval and the
// credentials were revoked meanwhile, Call returns an error along with any result. A LongPoll within f ends early
// when the credentials are revoked.
func Call[Req, Resp any](ctx context.Context, g *Gate, r *http.Request, f func(context.Context, Req) (Resp, error), req Req) (Resp, error) {
	if _, isAuthenticated := auth.CallerOf(ctx); !isAuthenticated {
		return f(ctx, req)
	}
	began := time.Now()
	resp, err := f(context.WithValue(ctx, authorizedKey{}, func() bool { return g.StillAuthorized(r) }), req)
	if time.Since(began) >= recheckInterval && !g.StillAuthorized(r) {
		err = ErrRevoked()
	}
	return resp, err
}

// cancelWhenRevoked calls cancel when the credentials of the caller of ctx become
// invalid, until ctx is done.
func cancelWhenRevoked(ctx context.Context, cancel context.CancelFunc) {
	isAuthorized, ok := ctx.Value(authorizedKey{}).(func() bool)
	if !ok {
		return
	}
	go func() {
		tick := time.NewTicker(recheckInterval)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				if !isAuthorized() {
					cancel()
					return
				}
			}
		}
	}()
}

// LongPoll calls wait, counting the call against the limits on long polls. The context of wait is done when the
// server stops or the caller's credentials are revoked.
func LongPoll[T any](ctx context.Context, g *Gate, wait func(context.Context) (T, error)) (T, error) {
	return LongPollIn(ctx, g, PlaceWait, wait)
}

// LongPollIn is LongPoll for the given class of long requests.
func LongPollIn[T any](ctx context.Context, g *Gate, class Place, wait func(context.Context) (T, error)) (T, error) {
	release, err := g.Acquire(ctx, class, 1)
	if err != nil {
		var none T
		return none, err
	}
	defer release()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.Ending, cancel)()
	cancelWhenRevoked(ctx, cancel)
	return wait(ctx)
}

// AuthorizedPoll runs a long poll for a handler that writes its own response. If the caller's credentials
// were revoked meanwhile, an error is returned along with any result, so that the handler can release
// the result.
func AuthorizedPoll[T any](g *Gate, r *http.Request, wait func(context.Context) (T, error)) (T, error) {
	poll := func(ctx context.Context, _ struct{}) (T, error) { return LongPoll(ctx, g, wait) }
	return Call(r.Context(), g, r, poll, struct{}{})
}
