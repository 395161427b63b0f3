package server_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server"
)

func TestStaleResponse_closesOnlyAClientsConnection(t *testing.T) {
	t.Parallel()
	s := server.New(server.Config{
		Limits: jobs.DefaultLimits(),
		Stale:  func() error { return errors.New("stale") },
		Peer:   http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }),
	})
	for path, want := range map[string]string{"/docs/": "close", "/no-such-route": "close", "/peer/changes": ""} {
		w := httptest.NewRecorder()
		s.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		if h := w.Header(); h.Get(api.HeaderStale) != "true" || h.Get("Connection") != want {
			t.Errorf("%s: got the header %v, want it stale, and Connection %q", path, h, want)
		}
	}
}
