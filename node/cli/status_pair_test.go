package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

func TestStatus_withBothAddressesCoversThePair(t *testing.T) {
	serve := func(h http.HandlerFunc) string {
		s := httptest.NewServer(h)
		t.Cleanup(s.Close)
		return s.URL
	}
	var calls atomic.Int32
	node := func(name, peer string, daysLeft int) string {
		return serve(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/status" {
				calls.Add(1)
			}
			w.Header().Set("Content-Type", "application/json")
			_ = json.NewEncoder(w).Encode(api.Status{ // the client reports a failure
				Node: name, Writable: true, Version: "build-" + name, DiskFreeBytes: 3 << 30,
				Certificate: &api.CertificateStatus{DaysLeft: daysLeft, CADaysLeft: 900},
				Peer:        api.PeerStatus{Node: peer, Session: "sync", Heard: true, Complete: true, PeerComplete: true},
			})
		})
	}
	a, b := node("a", "b", 300), node("b", "a", 2)
	frozen := serve(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	down := "http://" + jobstest.ReserveAddr(t)

	for _, c := range []struct {
		nodes, args string
		code, calls int
		want        string
	}{
		{a + "," + b, "--check", 2, 2, `"said":"node b: a certificate expires in 2 days; node a, 0 jobs`},
		{b + "," + b + "/", "--check", 2, 2, `"said":"node b: a certificate expires in 2 days; node b, 0 jobs`},
		{b, "--check", 2, 1, `"said":"a certificate`},
		{frozen + "," + a, "--check --min-nodes 2", 0, 1, `"said":"` + frozen + ` does not respond; node a`},
		{down + "," + b, "--check", 2, 1, `"said":".*` + down + `.*; node b: a certificate`},
		{a + "," + b, "-o table", 0, 2, `(?s)Node b: a certificate.*\nb +in sync .*3.0 GiB .*build-b`},
		{a + "," + b, "-o json", 0, 1, `"build-a"`},
	} {
		calls.Store(0)
		code, stdout, stderr := liveNode(c.nodes).run(t, strings.Fields("status "+c.args)...)
		if code != c.code || int(calls.Load()) != c.calls || !regexp.MustCompile(c.want).MatchString(stdout) {
			t.Errorf("got exit code %d after %d requests, want %+v:\n%s%s", code, calls.Load(), c, stdout, stderr)
		}
	}
}
