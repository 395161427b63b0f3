package service

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"workmanager/jobs/jobstest"
)

func TestIsNodeAbsent_onlyIfNothingOrAirPlayListens(t *testing.T) {
	if url := "http://" + jobstest.ReserveAddr(t); !isNodeAbsent(t.Context(), url) {
		t.Errorf("got a node at the unused address %s, want none", url)
	}

	for _, c := range []struct {
		status int
		server string
		want   bool
	}{
		{http.StatusForbidden, "AirTunes/870.14.1", true},
		{http.StatusForbidden, "", false},
		{http.StatusOK, "", false},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Server", c.server)
			w.WriteHeader(c.status)
		}))
		if got := isNodeAbsent(t.Context(), server.URL); got != c.want {
			t.Errorf("status %d from %q: got %v, want %v", c.status, c.server, got, c.want)
		}
		server.Close()
	}
}
