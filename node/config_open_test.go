package node

import (
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"workmanager/node/service/keys"
)

// TestConfig_is_closed_beyond_loopback: a node that others can reach authenticates them,
// or does not start.
func TestConfig_is_closed_beyond_loopback(t *testing.T) {
	for _, row := range []struct {
		listen, gossip string
		open           bool // other machines can reach it
	}{
		{"127.0.0.1:5000", "127.0.0.1:7946", false}, {"127.0.0.2:5000", "127.8.8.8:7946", false}, {"[::1]:5000", "[::1]:7946", false},
		{"localhost:5000", "LocalHost:7946", false}, {"127.0.0.1:5000", "", false}, {"[::ffff:127.0.0.1]:5000", "", false},
		{"0.0.0.0:5000", "", true}, {":5000", "", true}, {"[::]:5000", "", true}, {"10.0.0.1:5000", "", true}, {"example.org:5000", "", true},
		{"127.0.0.1:5000", "0.0.0.0:7946", true}, {"127.0.0.1:5000", ":7946", true}, {"127.0.0.1:5000", "192.168.1.2:7946", true},
		{"localhost.example.org:5000", "", true}, {"127.0.0.1.example.org:5000", "", true}, {"[fe80::1%eth0]:5000", "", true},
	} {
		c := Default()
		c.Listen, c.Gossip = row.listen, row.gossip
		err := c.Validate()
		if !row.open {
			if err != nil {
				t.Errorf("%s, %s: %v, want nothing against it", row.listen, row.gossip, err)
			}
			continue
		}
		for _, word := range []string{"workmanager init", "--keys", "--insecure", "TLS and tokens"} {
			if err == nil || !strings.Contains(err.Error(), word) {
				t.Errorf("%s, %s: %v, want an error with %q", row.listen, row.gossip, err, word)
			}
		}
		c.Keys = keys.Files{Cert: "x", Key: "y", CA: "z"}
		if c.Validate() == nil {
			t.Errorf("%s, %s: TLS without tokens is taken", row.listen, row.gossip)
		}
		for _, closed := range []Config{{Insecure: true}, {Keys: keys.Files{Dir: "k"}}} {
			c.Insecure, c.Keys = closed.Insecure, closed.Keys
			if err := c.Validate(); err != nil {
				t.Errorf("%s, %s with %+v: %v", row.listen, row.gossip, closed, err)
			}
		}
	}
}

func TestInsecure_warns(t *testing.T) {
	log := &strings.Builder{}
	openNode(t, Parts{Log: slog.New(slog.NewTextHandler(log, nil))}, func(c *Config) { c.Listen, c.Insecure = "0.0.0.0:0", true })
	if !strings.Contains(log.String(), "insecure: anyone who can reach this node can submit") || !strings.Contains(log.String(), "--listen 0.0.0.0:0") {
		t.Errorf("the log says %q", log)
	}
}

// TestHosts: the host names that a node accepts follow from its settings.
func TestHosts(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "keys")
	if _, err := keys.Init(dir, []keys.Host{{Node: "a"}}, keys.NodeTTL, time.Now(), func(keys.Made) string { return "" }); err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		what         string
		change       func(*Config)
		good, others []string
	}{
		{"on loopback", nil, []string{"localhost:1", "127.0.0.1", "[::1]:5000", "", "wm.localhost"}, []string{"evil.example", "build1", "10.0.0.1:5000"}},
		{"behind a proxy", func(c *Config) { c.AllowHosts = []string{"queue.example.com", ""} }, []string{"queue.example.com", "localhost"}, []string{"evil.example"}},
		{"behind a tunnel", func(c *Config) { c.Advertise = "gate.example.com:7000" }, []string{"gate.example.com:7000", "127.0.0.1:5000"}, []string{"evil.example"}},
		{"gossip alone is on the network", func(c *Config) { c.Insecure, c.Gossip = true, "0.0.0.0:0" }, []string{"localhost"}, []string{"evil.example", "10.0.0.1"}},
		{"on the network", func(c *Config) { c.Insecure, c.Listen = true, "0.0.0.0:0" }, []string{"localhost", "10.0.0.1:5000", "build1:5000", "a.local"}, []string{"evil.example:5000"}},
		{"with keys", func(c *Config) { c.Keys.Dir = filepath.Join(dir, "a") }, []string{"localhost", "queue.example.com"}, nil},
	} {
		n := openNode(t, Parts{}, row.change)
		ask := func(host string) int {
			r := httptest.NewRequest("GET", "/healthz", nil)
			r.Host = host
			w := httptest.NewRecorder()
			n.Handler().ServeHTTP(w, r)
			return w.Code
		}
		for _, host := range row.good {
			if got := ask(host); got != http.StatusOK {
				t.Errorf("%s, Host %q: %d, want 200", row.what, host, got)
			}
		}
		for _, host := range row.others {
			if got := ask(host); got != http.StatusMisdirectedRequest {
				t.Errorf("%s, Host %q: %d, want 421", row.what, host, got)
			}
		}
	}
	c := Default()
	c.AllowHosts = []string{"http://queue.example.com/"}
	if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "--allow-host must be a host name") {
		t.Errorf("a URL as --allow-host: %v", err)
	}
}

// TestNode_warns_of_its_address: a certificate without the address that clients use is no
// error, but nobody can connect.
func TestNode_warns_of_its_address(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "keys")
	if _, err := keys.Init(dir, []keys.Host{{Node: "a", Hosts: []string{"a.example.com"}}}, keys.NodeTTL, time.Now(), func(keys.Made) string { return "" }); err != nil {
		t.Fatal(err)
	}
	for _, row := range []struct {
		listen, advertise string
		warns             bool
	}{
		{"127.0.0.1:0", "", false},
		{"127.0.0.2:0", "", true},
		{"0.0.0.0:0", "", false},
		{"127.0.0.2:0", "a.example.com:5000", false},
		{"127.0.0.1:0", "b.example.com:5000", true},
	} {
		t.Run(row.listen+","+row.advertise, func(t *testing.T) {
			l, err := net.Listen("tcp", row.listen)
			if errors.Is(err, syscall.EADDRNOTAVAIL) { // macOS lacks 127.0.0.2
				t.Skipf("unsupported: %v", err)
			}
			if err != nil {
				t.Fatal(err)
			}
			_ = l.Close()
			log := &strings.Builder{}
			openNode(t, Parts{Log: slog.New(slog.NewTextHandler(log, nil))}, func(c *Config) {
				c.Listen, c.Advertise, c.Keys.Dir = row.listen, row.advertise, filepath.Join(dir, "a")
			})
			if got := strings.Contains(log.String(), "workmanager init --renew --node a="); got != row.warns {
				t.Errorf("%+v: the log says %q", row, log)
			}
		})
	}
}
