package auth

import (
	"testing"

	"workmanager/jobs"
)

// Names that a foreign web page could have are rejected.
func TestHosts(t *testing.T) {
	t.Parallel()
	laptop := NewHosts(false, "127.0.0.1:5000", "queue.example.com", "*.Lab.example.com", "10.0.0.9", "")
	network := NewHosts(true, "build1.example.com:5000", "[fd00::7]")
	for _, row := range []struct {
		host            string
		laptop, network bool
	}{
		{"localhost", true, true}, {"localhost:5000", true, true}, {"LocalHost.:80", true, true}, {"wm.localhost:5000", true, true},
		{"127.0.0.1", true, true}, {"127.0.0.1:5000", true, true}, {"127.9.8.7:1", true, true}, {"[::1]", true, true}, {"[::1]:5000", true, true},
		{"[::ffff:127.0.0.1]:5000", true, true}, {"", true, true},

		{"evil.example", false, false}, {"evil.example:5000", false, false}, {"localhost.evil.example:5000", false, false},
		{"127.0.0.1.evil.example", false, false}, {"evil-localhost.com", false, false}, {"xn--lcalhost-6bg.com", false, false},
		{"localhost:5000.evil.example", false, false}, {"127.0.0.1:5000@evil.example", false, false}, {"1.evil.local.example", false, false},

		{"queue.example.com:443", true, false}, {"QUEUE.example.com.", true, false}, {"other.example.com", false, false},
		{"a.lab.example.com", true, false}, {"a.b.lab.example.com:1", true, false}, {"lab.example.com", false, false}, {"evillab.example.com", false, false},
		{"10.0.0.9:5000", true, true},

		// A network listener also accepts private names and any IP address.
		{"192.168.1.7:8080", false, true}, {"0.0.0.0:5000", false, true}, {"[fe80::1]:5000", false, true}, {"[fd00::7]:5000", false, true},
		{"build1:5000", false, true}, {"queue", false, true}, {"my_host:5000", false, true}, {"laptop.local:5000", false, true},
		{"ip-10-0-0-5.eu-central-1.compute.internal:5000", false, true}, {"nas.home.arpa", false, true}, {"build1.example.com", false, true},
	} {
		if got := laptop.Allow(row.host); got != row.laptop {
			t.Errorf("Host %q on loopback: allowed %v, want %v", row.host, got, row.laptop)
		}
		if got := network.Allow(row.host); got != row.network {
			t.Errorf("Host %q on a network: allowed %v, want %v", row.host, got, row.network)
		}
	}
	for name, want := range map[string]bool{
		"queue": true, "queue.example.com": true, "*.example.com": true, "my_host": true, "10.0.0.9": true, "[fd00::7]": true, "fd00::7": true,
		"": false, "*": false, "*.": false, "http://queue": false, "queue:5000": false, "a b": false, ".example.com": false, "a*": false, "büro": false,
	} {
		if got := ValidHost(name); got != want {
			t.Errorf("ValidHost(%q) = %v, want %v", name, got, want)
		}
	}
}

func TestCheckWorker(t *testing.T) {
	for _, row := range []struct {
		role Role
		name string
		want jobs.Code
	}{{Worker, "", ""}, {Worker, "w1", ""}, {Worker, "w2", jobs.CodeForbidden}, {Operator, "w1", jobs.CodeForbidden}} {
		if err := CheckWorker(WithCaller(t.Context(), Caller{Role: row.role, Name: "w1"}, false), row.name); jobs.CodeOf(err) != row.want {
			t.Errorf("%s w1 as %q: %v, want %q", row.role.Name(), row.name, err, row.want)
		}
	}
	if err := CheckWorker(t.Context(), "w9"); err != nil {
		t.Errorf("without authentication: %v", err)
	}
}
