package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/web/server/auth"
)

// tickets is a keeper that gives tickets out.
type tickets struct{ auth.Keeper }

func (tickets) Ticket(worker string, id jobs.ID) string { return worker + id.String() }
func (k tickets) Leased(worker string, id jobs.ID, ticket string) bool {
	return ticket == k.Ticket(worker, id)
}

func as(role auth.Role, name string) context.Context {
	return auth.WithCaller(context.Background(), auth.Caller{Role: role, Name: name}, false)
}

// TestMayReport: a worker reports on what it has leased, now or before.
func TestMayReport(t *testing.T) {
	one, two := jobs.ID{1}, jobs.ID{2}
	ticket := tickets{}.Ticket("w1", one)
	s := &hashServer{keeper: tickets{}}
	if got := s.ticket(as(auth.Worker, "w1"), one); got != ticket {
		t.Errorf("the ticket of a lease is %q, want %q", got, ticket)
	}
	for _, row := range []struct {
		what   string
		ctx    context.Context
		id     jobs.ID
		ticket string
		want   bool
	}{
		{"its own lease", as(auth.Worker, "w1"), one, ticket, true},
		{"another job", as(auth.Worker, "w1"), two, ticket, false},
		{"another worker's lease", as(auth.Worker, "w2"), one, ticket, false},
		{"no ticket", as(auth.Worker, "w1"), one, "", false},
		{"a client of that name", as(auth.Client, "w1"), one, ticket, false},
		{"the peer", as(auth.Peer, "w1"), one, ticket, false},
		{"on loopback nobody is asked", context.Background(), two, "", true},
	} {
		if got := s.mayReport(row.ctx, &jobs.Report{LeaseRef: jobs.LeaseRef{ID: row.id}, Ticket: row.ticket}); got != row.want {
			t.Errorf("%s: %v, want %v", row.what, got, row.want)
		}
	}
}

// TestRules: a route without a rule lets nobody in, and there is none.
func TestRules(t *testing.T) {
	for _, r := range New(Config{Limits: jobs.DefaultLimits()}).routes {
		if r.roles == 0 {
			t.Errorf("%s: nobody is said to call it", r.pattern)
		}
	}
}

// Guarantee: credentials.
func TestRoutes_refuseARequestWithoutRights(t *testing.T) {
	lost := map[string]context.Context{
		"a bare context":            t.Context(),
		"a view that was set later": rights.WithView(t.Context(), ""),
	}
	for _, rt := range New(Config{Limits: jobs.DefaultLimits()}).routes {
		if rt.roles == anyone {
			continue
		}
		for name, ctx := range lost {
			w := httptest.NewRecorder()
			err := rt.handler(w, httptest.NewRequestWithContext(ctx, "GET", "/", nil))
			if !errors.Is(err, errNoRights) || w.Body.Len() > 0 {
				t.Errorf("%s with %s: got %v and the body %q, want %v", rt.pattern, name, err, w.Body, errNoRights)
			}
		}
	}
}

// keeper knows nobody.
type keeper struct{}

func (keeper) Tokens() bool                                   { return true }
func (keeper) Serves(string) []string                         { return nil }
func (keeper) Identify(string) (string, string, bool)         { return "", "", false }
func (keeper) Session(string) (string, string, bool)          { return "", "", false }
func (keeper) Login(string) (string, time.Time, bool)         { return "", time.Time{}, false }
func (keeper) Logout(string)                                  {}
func (keeper) Enrol(string, string) (string, time.Time, bool) { return "", time.Time{}, false }

// TestPeer_certificate_ends: a connection that was good does not stay so for
// ever, and the peer is told to begin a new one.
//
// Guarantee: credentials.
func TestPeer_certificate_ends(t *testing.T) {
	asked := ""
	s := NewWithStubs(Config{Limits: jobs.DefaultLimits(), Keeper: keeper{}, Peer: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		c, _ := auth.CallerOf(r.Context())
		asked = c.Name
	})})
	call := func(ends time.Time) *httptest.ResponseRecorder {
		r := httptest.NewRequest("GET", "/peer/changes", nil)
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: "b"}, NotAfter: ends}}}}
		w := httptest.NewRecorder()
		s.ServeHTTP(w, r)
		return w
	}
	if w := call(time.Now().Add(time.Minute)); w.Code != 200 || asked != "b" {
		t.Errorf("a good certificate: %d, the caller is %q", w.Code, asked)
	}
	if w := call(time.Now().Add(-time.Minute)); w.Code != 401 || w.Header().Get("Connection") != "close" {
		t.Errorf("one whose time is over: %d, Connection %q, want 401 and close", w.Code, w.Header().Get("Connection"))
	}
}

func (keeper) FleetWorker(string) string { return "" }
func (keeper) Delegate(string, string) (string, string, time.Time, bool) {
	return "", "", time.Time{}, false
}
