package server_test

import (
	"strings"
	"testing"

	"workmanager/web/api"
)

func TestRenewal_statesGrantedDuration(t *testing.T) {
	t.Parallel()
	s, _ := startTasks(t)
	take := func(duration string) string {
		s.do("PUT", "/enqueue?kind=k", strings.NewReader("x")).id(t)
		return s.do("POST", "/v1/work/k?lease="+duration, nil).header.Get(api.HeaderLease)
	}
	check := func(path, body, want string) {
		t.Helper()
		r := s.do("POST", path, strings.NewReader(body), "Content-Type: application/json")
		if got := r.header.Get(api.HeaderLeaseSeconds); r.status != 200 || got != want {
			t.Errorf("POST %s %s: status %d, %q seconds, want %q", path, body, r.status, got, want)
		}
	}
	batch := func(tickets ...string) string { return `{"leases":["` + strings.Join(tickets, `","`) + `"]}` }
	single, batched := take("10m"), take("10m")
	for _, step := range []struct{ query, want string }{
		{"", "600"}, {"?lease=20m", "1200"}, {"", "1200"}, {"?lease=30s", "30"}, {"", "600"},
	} {
		check("/v1/leases/"+single+step.query, `{"done":0.4}`, step.want)
		check("/v1/renewals"+step.query, batch(batched), step.want)
	}
	check("/v1/renewals", batch(single, take("30s"), "unknown", batched), "60")
	check("/v1/renewals", batch("unknown"), "")
}
