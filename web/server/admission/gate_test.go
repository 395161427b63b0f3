package admission

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/web/server/auth"
)

// newGate returns a gate that trusts proxies at 127.0.0.1 and 10.0.0.1.
func newGate(t *testing.T, limits jobs.Limits) *Gate {
	return NewGate(t.Context(), Config{
		Proxies: auth.Proxies{netip.MustParsePrefix("127.0.0.1/32"), netip.MustParsePrefix("10.0.0.1/32")},
		Limits:  limits,
		Log:     slog.New(slog.DiscardHandler),
	})
}

func TestProxies_mayUseAllConnections(t *testing.T) {
	for remote, want := range map[string]int{"10.0.0.1": 8, "10.0.0.2": 2} {
		g := newGate(t, jobs.Limits{Conns: 8})
		addr := netip.MustParseAddr(remote)
		for range 10 {
			_, _ = g.conns.register(&Conn{Conn: &net.TCPConn{}, t: g.conns, remote: addr, addr: addr}) // the count is checked below
		}
		if got := g.Stats().Conns; got != want {
			t.Errorf("%s has %d connections, want %d", remote, got, want)
		}
	}
}

func TestProxies_memoryIsChargedToTheCaller(t *testing.T) {
	g := newGate(t, jobs.DefaultLimits())
	for _, c := range []struct{ remote, header, want string }{
		{"10.0.0.1:1000", "192.0.2.1", "192.0.2.1"},
		{"10.0.0.1:1000", "192.0.2.1, 192.0.2.2, 127.0.0.1", "192.0.2.2"},
		{"[::ffff:10.0.0.1]:1000", "[2001:db8::5]:80", "2001:db8::"},
		{"10.0.0.1:1000", "unknown", "10.0.0.1"},
		{"10.0.0.2:1000", "192.0.2.3", "10.0.0.2"},
	} {
		r := httptest.NewRequest("POST", "/", nil)
		r.RemoteAddr = c.remote
		r.Header.Set("X-Forwarded-For", c.header)
		if caller := g.NewAllowance(g.WithForwardedAddr(r)).caller; caller.addr.String() != c.want {
			t.Errorf("%+v: memory is charged to %v", c, caller)
		}
	}
}

func TestAcquire_placesAreReturnedToEveryAccount(t *testing.T) {
	g := newGate(t, jobs.Limits{Waiters: 8}) // 2 for each caller
	var releases []func()
	acquire := func(client, addr string) jobs.Code {
		a := &admission{Context: t.Context()}
		a.accounts[0] = g.account(netip.MustParseAddr(addr), time.Now())
		a.accounts[1] = g.accounts.get(accountKey{role: auth.Client, name: client}, time.Now())
		release, err := g.Acquire(a, PlaceWait, 2)
		if err != nil {
			return jobs.CodeOf(err)
		}
		releases = append(releases, release)
		return ""
	}
	for _, c := range []struct {
		client, addr string
		want         jobs.Code
	}{
		{"a", "192.0.2.1", ""},
		{"a", "192.0.2.2", jobs.CodeLimited},
		{"b", "192.0.2.1", jobs.CodeLimited},
		{"b", "192.0.2.2", ""},
		{"c", "192.0.2.3", ""},
		{"d", "192.0.2.4", ""},
		{"e", "192.0.2.5", jobs.CodeBusy},
	} {
		if got := acquire(c.client, c.addr); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
	for _, release := range releases {
		release()
	}
	for key, a := range g.accounts.byKey {
		if n := a.longRequests[PlaceWait].Load(); n != 0 {
			t.Errorf("%v still has %d places", key, n)
		}
	}
}

// Guarantee: credentials.
func TestGuard_grantsNoRightsOnAPublicRoute(t *testing.T) {
	g := newGate(t, jobs.DefaultLimits())
	for _, remote := range []string{"127.0.0.2:1000", "192.0.2.1:1000"} {
		for may, want := range map[auth.Role]bool{auth.Anyone: false, auth.Client: true} {
			r := httptest.NewRequest("GET", "/", nil)
			r.RemoteAddr = remote
			var got bool
			err := g.Guard(may, OtherTraffic, func(_ http.ResponseWriter, r *http.Request) error {
				got = rights.Of(r.Context()).IsGranted
				return nil
			})(httptest.NewRecorder(), r)
			if err != nil || got != want {
				t.Errorf("a route for %v from %s: granted is %v with error %v, want %v", may, remote, got, err, want)
			}
		}
	}
}

func TestAuditLog_keepsBoundedEntries(t *testing.T) {
	g := newGate(t, jobs.DefaultLimits())
	r := httptest.NewRequest("POST", "/login", nil)
	for range 3 * maxEvents {
		g.RecordLogin(r, auth.Caller{})
		g.Audit.Action(context.Background(), "pause", "", nil)
	}
	if n := len(g.Audit.Newest(10 * maxEvents).Entries); n != MaxAuditEntries {
		t.Errorf("%d entries are kept, want %d", n, MaxAuditEntries)
	}
}

// TestAccounts_are_bounded holds that very many addresses cost bounded memory,
// and that what has debts or places is not forgotten for want of use.
func TestAccounts_are_bounded(t *testing.T) {
	l := jobs.DefaultLimits()
	l.RateBytes = 1 << 20
	table := newAccounts(l)
	now := time.Now()
	addr := func(i int) accountKey {
		return accountKey{addr: netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})}
	}
	for i := range 3 * maxAccounts {
		table.get(addr(i), now.Add(time.Duration(i)*time.Microsecond))
	}
	if n := table.len(); n > maxAccounts {
		t.Errorf("%d accounts, want at most %d", n, maxAccounts)
	}
	young := 0
	for i := 2 * maxAccounts; i < 3*maxAccounts; i++ {
		if table.byKey[addr(i)] != nil {
			young++
		}
	}
	if young < maxAccounts*3/4 {
		t.Errorf("%d of the newest %d are there: the oldest should give way", young, maxAccounts)
	}

	table = newAccounts(l)
	table.get(addr(1), now)
	table.get(addr(2), now).longRequests[PlaceWait].Add(1)
	owes := table.get(addr(3), now)
	for range 100 {
		owes.bytes[OtherTraffic].ReserveN(now, 2<<20)
	}
	tried := table.get(addr(4), now)
	for range 60 {
		tried.unknownTokens.AllowN(now.Add(30*time.Second), 1)
	}
	table.get(addr(5), now.Add(accountIdleTimeout+time.Second))
	if table.len() != 4 || table.byKey[addr(1)] != nil {
		t.Errorf("after %v without use: %d accounts, want those with a place, a debt and tries, and the new one", accountIdleTimeout, table.len())
	}
	table.byKey[addr(2)].longRequests[PlaceWait].Add(-1)
	table.get(addr(6), now.Add(time.Hour))
	if table.len() != 1 {
		t.Errorf("an hour later %d accounts, want 1", table.len())
	}
}
