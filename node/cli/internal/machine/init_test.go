package machine

import (
	"errors"
	"strings"
	"testing"

	"workmanager/node/service/keys"
)

func TestStartLine_nodesOnOneHostGetSeparatePorts(t *testing.T) {
	pair := func(a, b string) []keys.Host {
		return []keys.Host{{Node: "a", Hosts: []string{a}}, {Node: "b", Hosts: []string{b}}}
	}
	for _, tc := range []struct {
		hosts      []keys.Host
		wantA, env string
		wantB      string
	}{
		{pair("10.0.0.1", "10.0.0.2"), "--listen 10.0.0.1:5000 --gossip 10.0.0.1:7946 --join 10.0.0.2:7946", "https://10.0.0.1:5000,https://10.0.0.2:5000",
			"--listen 10.0.0.2:5000 --gossip 10.0.0.2:7946 --join 10.0.0.1:7946"},
		{pair("127.0.0.1", "127.0.0.1"), "--listen 127.0.0.1:5000 --gossip 127.0.0.1:7946 --join 127.0.0.1:7947 --data-dir data-a", "https://127.0.0.1:5000,https://127.0.0.1:5001",
			"--listen 127.0.0.1:5001 --gossip 127.0.0.1:7947 --join 127.0.0.1:7946 --data-dir data-b"},
		{pair("localhost", "127.0.0.1"), "--listen localhost:5000 --gossip localhost:7946 --join 127.0.0.1:7947 --data-dir data-a", "https://localhost:5000,https://127.0.0.1:5001",
			"--listen 127.0.0.1:5001 --gossip 127.0.0.1:7947 --join localhost:7946 --data-dir data-b"},
	} {
		for i, want := range []string{tc.wantA, tc.wantB} {
			if got := startCommand(tc.hosts[i], tc.hosts, "k"); got != "workmanager node --keys k "+want {
				t.Errorf("%s:\ngot  %s\nwant workmanager node --keys k %s", tc.hosts[i].Node, got, want)
			}
		}
		if env := clientEnv("k", tc.hosts, keys.Made{}); !strings.Contains(env, "\nWORKMANAGER_NODE="+tc.env+"\n") {
			t.Errorf("client.env is\n%swant the nodes %s", env, tc.env)
		}
	}
}

func TestOwnLoopback_looksUpOnlyOwnHostname(t *testing.T) {
	hostname := func() (string, error) { return "box", nil }
	for host, tc := range map[string]struct {
		addrs []string
		want  string
	}{
		"box": {[]string{"127.0.1.1"}, "127.0.1.1"}, "BOX.example.org": {[]string{"127.0.1.1"}, "127.0.1.1"},
		"box.": {[]string{"10.0.0.1", "127.0.1.1"}, ""}, "localhost": {nil, ""}, "other": {nil, ""}, "10.0.0.1": {nil, ""},
	} {
		got := hostnameLoopback(host, hostname, func(name string) ([]string, error) {
			if tc.addrs == nil {
				t.Errorf("%s was looked up", name)
				return nil, errors.New("not known")
			}
			return tc.addrs, nil
		})
		if got != tc.want {
			t.Errorf("ownLoopback(%s) = %q, want %q", host, got, tc.want)
		}
	}
}

func TestParseHosts_rejectsMistypedIPAddress(t *testing.T) {
	for host, ok := range map[string]bool{
		"10.0.0.300": false, "10.0.1": false, "1000001": false, "10.0.0.1.": false,
		"10.0.0.30": true, "::1": true, "[2001:db8::5]": true, "node1": true, "1.node": true, "box.example.org": true, "box.example.org.": true,
	} {
		if _, err := parseHosts([]string{"a=" + host}); (err == nil) != ok {
			t.Errorf("a=%s: error %v, want valid = %v", host, err, ok)
		}
	}
}
