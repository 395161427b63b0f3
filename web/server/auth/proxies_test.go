package auth

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
)

var (
	testProxies = Proxies{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("fd00::/8")}
	testProxy   = netip.MustParseAddr("10.0.0.9")
)

func TestParseProxies(t *testing.T) {
	got, err := ParseProxies([]string{"10.0.0.1/24", " ::1", "", "192.0.2.1"})
	if want := "[10.0.0.1/24 ::1/128 192.0.2.1/32]"; err != nil || fmt.Sprint(got) != want {
		t.Errorf("got %v, %v; want %s", got, err, want)
	}
	for _, text := range []string{"proxy.example.com", "10.0.0.0/33", "10.0.0.1:80", "10.0.0/8", "*", "::ffff:10.0.0.0/104", "::ffff:10.0.0.1"} {
		if _, err := ParseProxies([]string{text}); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%q: %v, want an error that quotes it", text, err)
		}
	}
}

func TestProxies_Caller(t *testing.T) {
	for header, want := range map[string]string{
		"":                                   "10.0.0.9",
		"192.0.2.1":                          "192.0.2.1",
		"127.0.0.1, 192.0.2.1":               "192.0.2.1",
		"198.51.100.1,192.0.2.1 ,\t10.1.1.1": "192.0.2.1",
		"198.51.100.1\n192.0.2.1\n10.1.1.1":  "192.0.2.1",
		"192.0.2.1:4711":                     "192.0.2.1",
		"2001:db8::1, [fd00::1]:443":         "2001:db8::1",
		"[2001:db8::1]":                      "2001:db8::1",
		"fe80::1%eth0":                       "fe80::1",
		"::ffff:192.0.2.1, ::ffff:10.1.1.1":  "192.0.2.1",
		"10.3.3.3, 10.2.2.2":                 "10.3.3.3",
		"unknown, 192.0.2.1":                 "192.0.2.1",
		"192.0.2.1, unknown":                 "10.0.0.9",
		"192.0.2.1, unknown, 10.1.1.1":       "10.1.1.1",
		"192.0.2.1,":                         "10.0.0.9",
		"192.0.2.1 192.0.2.2":                "10.0.0.9",
		"192.0.2.01":                         "10.0.0.9",
	} {
		if got := testProxies.Caller(testProxy, strings.Split(header, "\n")); got.String() != want {
			t.Errorf("%q: %v, want %s", header, got, want)
		}
	}
}

// A caller sends any header through a chain of proxies, each of which appends an address in its own style.
func TestProxies_CallerFindsWhoConnected(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	pick := func(list ...string) string { return list[rng.IntN(len(list))] }
	random := func(patterns ...string) netip.Addr {
		return netip.MustParseAddr(fmt.Sprintf(pick(patterns...), rng.IntN(256)))
	}
	spell := func(addr netip.Addr) string {
		if rng.IntN(3) == 0 {
			addr = netip.AddrFrom16(addr.As16())
		}
		return pick(addr.String(), strings.ToUpper(addr.StringExpanded()), netip.AddrPortFrom(addr, uint16(rng.Uint32())).String())
	}
	for range 5000 {
		caller := random("192.0.2.%d", "11.0.0.%d", "2001:db8::%d")
		header := ""
		for range rng.IntN(4) {
			header += pick("127.0.0.1", "10.0.0.1", "unknown", "[", "]", `"`, "%", ",", "\n", " ")
		}
		remote := caller
		for range rng.IntN(4) {
			header += pick(",", ", ", " ,\t", "\n") + spell(remote)
			remote = random("10.0.0.%d", "fd00::%d")
		}
		if got := testProxies.Caller(remote, strings.Split(header, "\n")); got != caller {
			t.Fatalf("%q from %v: %v, want %v", header, remote, got, caller)
		}
	}
}

func FuzzProxies_Caller(f *testing.F) {
	f.Add("192.0.2.1:1, [::ffff:10.0.0.1]\n[fd00::1%a]:2,")
	f.Fuzz(func(t *testing.T, header string) {
		lines := strings.Split(header, "\n")
		if got := testProxies.Caller(testProxy, lines); !got.IsValid() || got.Is4In6() || got.Zone() != "" {
			t.Errorf("%q: %v is not canonical", header, got)
		}
		caller := netip.MustParseAddr("192.0.2.7")
		if got := testProxies.Caller(caller, lines); got != caller {
			t.Errorf("%q from an untrusted address: %v", header, got)
		}
		if got := testProxies.Caller(testProxy, strings.Split(header+", 192.0.2.7", "\n")); got != caller {
			t.Errorf("%q before the proxy's entry: %v", header, got)
		}
	})
}
