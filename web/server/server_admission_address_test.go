package server

import (
	"context"
	"io"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/server/auth"
)

const (
	forwardedFor = "X-Forwarded-For"
	localProxy   = "127.0.0.1:1000"
)

// proxiedConfig trusts proxies at 127.0.0.1 and at here.
func proxiedConfig(change func(*jobs.Limits)) Config {
	cfg := guardedConfig(change, io.Discard)
	cfg.Proxies = auth.Proxies{netip.MustParsePrefix("127.0.0.1/32"), netip.MustParsePrefix("10.0.0.1/32")}
	return cfg
}

func TestProxies_callersAreLimitedAndAuditedApart(t *testing.T) {
	s := NewWithStubs(proxiedConfig(func(l *jobs.Limits) { l.Tries = 1 }))
	for _, c := range []struct{ remote, header, want string }{
		{here, "192.0.2.1", "192.0.2.1"},
		{here, "192.0.2.1, 192.0.2.2, 127.0.0.1", "192.0.2.2"},
		{"[::ffff:10.0.0.1]:1000", "[2001:db8::5]:80", "2001:db8::"},
		{here, "unknown", "10.0.0.1"},
		{there, "192.0.2.3", "10.0.0.2"},
	} {
		if w := callAs(s, c.remote, "wrong", "GET", "/status", "", forwardedFor, c.header); w.Code != 401 {
			t.Errorf("%+v: the first unknown token gets %d %s", c, w.Code, w.Body)
		}
		if got := s.gate.Audit.Newest(1).Entries; got[0].Address != c.want {
			t.Errorf("%+v: the audit log has %+v", c, got)
		}
		w := callAs(s, c.remote, "", "POST", "/login", "token=wrong", forwardedFor, c.header, "Content-Type", "application/x-www-form-urlencoded")
		if w.Code != 429 || !strings.Contains(w.Body.String(), "address "+c.want+":") {
			t.Errorf("%+v: the second unknown token gets %d %s", c, w.Code, w.Body)
		}

		r := httptest.NewRequest("POST", "/v1/work/k", nil)
		r.RemoteAddr = c.remote
		r.Header.Set(forwardedFor, c.header)
		r = s.gate.WithForwardedAddr(r)
		if worker := (&params{r: r}).worker(); worker != c.want {
			t.Errorf("%+v: a worker without a name is called %s", c, worker)
		}
	}
}

// Guarantee: credentials.
func TestProxies_neverGrantTheLoopbackExemption(t *testing.T) {
	for _, c := range []struct {
		remote   string
		headers  []string
		isExempt bool
	}{
		{here, []string{forwardedFor, "127.0.0.2"}, false},
		{here, []string{forwardedFor, "::1"}, false},
		{localProxy, []string{forwardedFor, "192.0.2.1"}, false},
		{localProxy, []string{forwardedFor, "127.0.0.2"}, false},
		{localProxy, []string{forwardedFor, "unknown"}, false},
		{localProxy, nil, false},
		{"127.0.0.2:1000", nil, true},
	} {
		cfg := proxiedConfig(func(l *jobs.Limits) { l.Rate = 1 })
		cfg.Keeper = nil
		s := NewWithStubs(cfg)
		isExempt := true
		for range 100 {
			if callAs(s, c.remote, "", "GET", "/openapi.json/", "", c.headers...).Code == 429 {
				isExempt = false
			}
		}
		if isExempt != c.isExempt {
			t.Errorf("%+v: exempt is %v", c, isExempt)
		}
	}
}

// anyInstance admits every instance, under its address.
type anyInstance struct{}

func (anyInstance) Admit(_ context.Context, _ string, _ int, from netip.Addr) (string, time.Time, error) {
	return from.String(), time.Now(), nil
}

// Guarantee: credentials.
func TestProxies_neverEnrolAnInstance(t *testing.T) {
	cfg := proxiedConfig(nil)
	cfg.Instances = anyInstance{}
	s := NewWithStubs(cfg)
	for _, c := range []struct {
		remote  string
		headers []string
		want    string
	}{
		{here, []string{forwardedFor, "10.0.0.7"}, "cannot enrol through a proxy"},
		{localProxy, []string{forwardedFor, "unknown"}, "cannot enrol through a proxy"},
		{there, []string{forwardedFor, "10.0.0.7"}, `"credential":"10.0.0.2"`},
		{here, nil, `"credential":"10.0.0.1"`}, // an instance in the proxies' network
	} {
		w := callAs(s, c.remote, "", "POST", "/worker/enrol/instance", `{"instance":"i-1"}`, append(c.headers, "Content-Type", "application/json")...)
		if !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%+v: %d %s", c, w.Code, w.Body)
		}
	}
}
