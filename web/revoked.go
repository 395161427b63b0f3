package web

import (
	"context"
	"net/http"
	"time"

	"workmanager/jobs"
	"workmanager/web/auth"
	"workmanager/web/upload"
)

// Credentials may be revoked or expire during a long request. Then a stream ends before
// its next event, a batch before its next lines, and a long poll within
// recheckInterval, with 401. Writes accepted before stay committed.

// recheckInterval is how often a long poll authenticates its caller again.
const recheckInterval = time.Second

// stillAuthorized reports whether the credentials of a long request are still valid.
func (s *Server) stillAuthorized(r *http.Request) bool {
	was, asked := auth.CallerOf(r.Context())
	if !asked {
		return true
	}
	now, _ := auth.Authenticate(s.cfg.Keeper, r)
	return now == was
}

// recheck returns an error if the credentials were revoked while a large body arrived.
func (s *Server) recheck(r *http.Request) error {
	if (r.ContentLength < 0 || r.ContentLength > upload.Small) && !s.stillAuthorized(r) {
		return errRevoked()
	}
	return nil
}

func errRevoked() error {
	return jobs.Errorf(jobs.CodeAuth, "the credentials were revoked or expired during the request")
}

type authorizedKey struct{}

// call calls f for a request. With authentication, the response of a long call is withheld if the
// credentials are no longer valid; cancelWhenRevoked checks during the call.
func call[Req, Resp any](s *Server, w http.ResponseWriter, r *http.Request, f func(context.Context, Req) (Resp, error), req Req) (Resp, error) {
	ctx := context.WithValue(r.Context(), allowanceKey{}, s.allowanceOf(w, r))
	if _, asked := auth.CallerOf(ctx); !asked {
		return f(ctx, req)
	}
	began := time.Now()
	resp, err := f(context.WithValue(ctx, authorizedKey{}, func() bool { return s.stillAuthorized(r) }), req)
	if time.Since(began) >= recheckInterval && !s.stillAuthorized(r) {
		w.Header().Set("WWW-Authenticate", auth.Challenge)
		var none Resp
		return none, errRevoked()
	}
	return resp, err
}

// cancelWhenRevoked calls cancel when the credentials of the caller of ctx become
// invalid, until ctx is done.
func cancelWhenRevoked(ctx context.Context, cancel context.CancelFunc) {
	admitted, ok := ctx.Value(authorizedKey{}).(func() bool)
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
				if !admitted() {
					cancel()
					return
				}
			}
		}
	}()
}
