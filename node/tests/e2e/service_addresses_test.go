//go:build linux

package e2e

import (
	"encoding/base64"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"workmanager/ec2/ec2test"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/tests/e2e/harness"
	"workmanager/node/tests/e2e/netsim"
	"workmanager/web/api"
)

// deadProxy names a proxy at which nothing listens.
const deadProxy = "HTTPS_PROXY=http://127.0.0.1:3128"

// twoMachines is a network of two hosts with the keys of a pair.
type twoMachines struct {
	t         *testing.T
	a, b      *netsim.Host
	keys      string
	clientEnv []string // an operator's settings for node a
	tokens    map[string]string
}

func newTwoMachines(t *testing.T) *twoMachines {
	t.Helper()
	m := &twoMachines{t: t, keys: filepath.Join(t.TempDir(), "keys")}
	_, m.a, m.b = netsim.TwoHosts(t, 1)

	var made harness.Keys
	p := harness.Command(t, "init", "--out", m.keys, "--node", "a="+m.a.IP, "--node", "b="+m.b.IP, "-o", "json")
	jobstest.Check(t, json.Unmarshal([]byte(p.Out.String()), &made))

	m.tokens = made.Tokens
	m.clientEnv = []string{"WORKMANAGER_NODE=https://" + m.a.IP + ":5000", "WORKMANAGER_CA=" + filepath.Join(m.keys, "ca.crt"), "WORKMANAGER_TOKEN=" + m.tokens["operator"]}
	return m
}

// start runs a command on h. Its proxy settings are only those of env.
func (m *twoMachines) start(h *netsim.Host, env []string, argv ...string) *harness.Process {
	noProxy := []string{"env", "http_proxy=", "HTTP_PROXY=", "https_proxy=", "HTTPS_PROXY=", "no_proxy=", "NO_PROXY="}
	return harness.LaunchBy(m.t, h.Start, h.IP, slices.Concat(noProxy, env, argv)...)
}

func (m *twoMachines) startNode(h *netsim.Host, env []string, flags string) *harness.Node {
	m.t.Helper()
	name := map[*netsim.Host]string{m.a: "a", m.b: "b"}[h]
	argv := []string{harness.Binary, "node", "--name", name, "--keys", filepath.Join(m.keys, name), "--data-dir", m.t.TempDir(), "--workers", "0", "--log-format", "text"}
	p := m.start(h, env, append(argv, strings.Fields(flags)...)...)
	p.AwaitText("node runs")

	transport := &http.Transport{DialContext: h.Dial, TLSClientConfig: harness.TLSConfig(m.t, m.keys), DisableKeepAlives: true}
	return &harness.Node{Process: p, Addr: h.IP + ":5000", HTTP: &http.Client{Transport: transport}}
}

// startPair returns once the nodes are in sync.
func (m *twoMachines) startPair(flagsA, flagsB string) (a, b *harness.Node) {
	m.t.Helper()
	a, b = m.startNode(m.a, nil, flagsA), m.startNode(m.b, nil, flagsB)
	for _, n := range []*harness.Node{a, b} {
		harness.Poll(m.t, harness.SyncTimeout, "the pair is in sync", func() string { return n.Answers("", "GET", "/readyz?sync=true", http.StatusOK) })
	}
	return a, b
}

func (m *twoMachines) ask(n *harness.Node, token, method, path, body string, reply any) {
	m.t.Helper()
	r, err := n.AskAt("https://"+n.Addr+path, method, strings.NewReader(body), "Authorization", "Bearer "+token, "Content-Type", "application/json")
	if err != nil || r.Status != http.StatusOK {
		m.t.Fatalf("%s %s: status %d, %v: %s", method, path, r.Status, err, r.Body)
	}
	harness.Decode(m.t, r, reply)
}

// runJob submits a job to n, and waits until a worker has completed it.
func (m *twoMachines) runJob(n *harness.Node, data string) {
	m.t.Helper()
	var submitted api.WorkID
	m.ask(n, m.tokens["operator"], "PUT", "/enqueue?iterations=100000", `{"data":"`+base64.StdEncoding.EncodeToString([]byte(data))+`"}`, &submitted)

	harness.PollSlowly(m.t, harness.SyncTimeout, "a worker completes the job", func() string {
		var job api.Job
		m.ask(n, m.tokens["operator"], "GET", "/v1/jobs/"+submitted.ID, "", &job)
		if job.State != "completed" {
			return string(job.State)
		}
		return ""
	})
}

// Each row gives every spelling of a wildcard, as *, to its flags.
func TestNode_wildcardIsLikeEmptyHost(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const b = "--listen 10.9.0.2:5000 --gossip 10.9.0.2:7946 --join 10.9.0.1:7946"

	// The peer is told the address of a, and workers are told the given addresses.
	pair := func(toWorkers ...string) func(*twoMachines, string) {
		return func(m *twoMachines, flags string) {
			a, b := m.startPair(flags, b)
			var status api.Status
			m.ask(b, m.tokens["operator"], "GET", "/status", "", &status)
			if p := status.Peer; p.API != "10.9.0.1:5000" || p.Gossip != "10.9.0.1:7946" {
				m.t.Errorf("the peer is told the API %s and gossip %s", p.API, p.Gossip)
			}

			var worker api.EnrolResponse
			var reply api.LeaseReply
			m.ask(a, m.tokens["worker"], "POST", "/worker/enrol", `{"name":"w"}`, &worker)
			m.ask(a, worker.Credential, "POST", "/worker/lease", `{"worker":{"name":"w","instance":"1","cores":1},"jobs":1,"iterations":1}`, &reply)
			if !slices.Equal(reply.Nodes, toWorkers) {
				m.t.Errorf("workers are told %v, want %v", reply.Nodes, toWorkers)
			}
		}
	}
	processes := func(m *twoMachines, flags string) {
		a := m.startNode(m.a, nil, flags+" --fleet process")
		a.AwaitText("dashboard and API at https://127.0.0.1:5000")
		m.runJob(a, "data")
	}
	joinsThisMachine := func(m *twoMachines, flags string) {
		m.start(m.a, nil, harness.Binary, "node", "--name", "b", "--keys", filepath.Join(m.keys, "b"), "--data-dir", m.t.TempDir(), "--listen", ":5001", "--gossip", "127.0.0.1:7947")
		a := m.startNode(m.a, nil, flags)
		harness.Poll(m.t, harness.SyncTimeout, "the pair is in sync", func() string { return a.Answers("", "GET", "/readyz?sync=true", http.StatusOK) })
	}
	instances := func(want string) func(*twoMachines, string) {
		return func(m *twoMachines, flags string) {
			fake, env := m.serveEC2()
			a := m.startNode(m.a, env, flags+" --min-workers 1 "+strings.Join(ec2Flags, " "))
			harness.PollSlowly(m.t, harness.SyncTimeout, "the fleet asks for an address", func() string {
				var status api.FleetStatus
				m.ask(a, m.tokens["operator"], "GET", "/v1/fleet", "", &status)
				if fake.Calls("RunInstances") > 0 {
					m.t.Fatal("an instance was launched")
				}
				if !strings.Contains(status.Paused, want) {
					return "paused: " + status.Paused
				}
				return ""
			})
		}
	}
	refusedByInit := func(m *twoMachines, flags string) {
		p := harness.Command(m.t, append([]string{"init", "--out", filepath.Join(m.t.TempDir(), "keys")}, strings.Fields(flags)...)...)
		if p.Code != 2 || !strings.Contains(p.Log.String(), "such as a=10.0.0.1") {
			m.t.Errorf("exit code %d: %s%s", p.Code, p.Log.String(), p.Out.String())
		}
	}

	for name, row := range map[string]struct {
		flags string
		check func(*twoMachines, string)
	}{
		"listen_pair":         {"--listen *:5000 --gossip 10.9.0.1:7946 --join 10.9.0.2:7946", pair("https://10.9.0.2:5000")},
		"advertise_pair":      {"--listen 10.9.0.1:5000 --advertise *:5000 --gossip 10.9.0.1:7946 --join 10.9.0.2:7946", pair("https://10.9.0.2:5000")},
		"gossip_pair":         {"--listen 10.9.0.1:5000 --gossip *:7946 --join 10.9.0.2:7946", pair("https://10.9.0.1:5000", "https://10.9.0.2:5000")},
		"join":                {"--listen :5000 --gossip 127.0.0.1:7946 --join *:7947", joinsThisMachine},
		"listen_processes":    {"--listen *:5000", processes},
		"advertise_processes": {"--listen :5000 --advertise *:5000", processes},
		"listen_instances":    {"--listen *:5000", instances("set --advertise")},
		"advertise_instances": {"--listen 10.9.0.1:5000 --advertise *:5000", instances("set --advertise")},
		"worker-node":         {"--listen 10.9.0.1:5000 --worker-node https://*:5000", instances("names no machine")},
		"init":                {"--node a=*", refusedByInit},
	} {
		for _, host := range []string{"", "0.0.0.0", "[::]"} {
			t.Run(name+"/host="+host, func(t *testing.T) {
				t.Parallel()
				row.check(newTwoMachines(t), strings.ReplaceAll(row.flags, "*", host))
			})
		}
	}
}

// serveEC2 serves a fake EC2 on host a, and returns the environment of its clients.
func (m *twoMachines) serveEC2() (fake *ec2test.EC2, env []string) {
	var l net.Listener
	var err error
	m.a.Do(func() { l, err = net.Listen("tcp4", "127.0.0.1:0") })
	jobstest.Check(m.t, err)

	fake = ec2test.New(ec2test.Options{})
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: fake}}
	server.Start()
	m.t.Cleanup(server.Close)

	for name, value := range ec2test.Environment(server.URL) {
		env = append(env, name+"="+value)
	}
	return fake, env
}

// Both nodes join both names, and Debian resolves a machine's own name to 127.0.1.1.
func TestNode_gossipPrefersJoinBeyondLoopback(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	const flags = "--listen :5000 --gossip :7946"
	newTwoMachines(t).startPair(flags+" --join 127.0.1.1:7946 --join 10.9.0.2:7946", flags+" --join 10.9.0.1:7946 --join 127.0.1.1:7946")
}

// The route to the peer is unknown, as when DNS lacks its name yet. Here, the host has no IPv6 route.
func TestNode_gossipPrefersDefaultRouteIfPeerIsUnknown(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	m := newTwoMachines(t)
	_, err := m.a.Run("ip", "route", "add", "default", "dev", "eth0")
	jobstest.Check(t, err)

	const flags = "--listen :5000 --gossip :7946"
	m.startPair(flags+" --join 127.0.1.1:7946 --join [fd00::2]:7946", flags+" --join 10.9.0.1:7946")
}

func TestFleet_processWorkersBypassProxy(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	m := newTwoMachines(t)
	m.runJob(m.startNode(m.a, []string{deadProxy, "NO_PROXY=other.example"}, "--listen 10.9.0.1:5000 --fleet process"), "data")
}

func TestClients_discoveredPeerBypassesProxyLikeConfiguredNode(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	m := newTwoMachines(t)
	a, b := m.startPair("--listen 10.9.0.1:5000 --gossip 10.9.0.1:7946 --join 10.9.0.2:7946", "--listen 10.9.0.2:5000 --gossip 10.9.0.2:7946 --join 10.9.0.1:7946")

	env := slices.Concat(m.clientEnv, []string{deadProxy, "no_proxy=10.9.0.1", "WORKMANAGER_TOKEN=" + m.tokens["worker"]})
	m.start(m.b, env, harness.Binary, "worker", "--name", "w", "--cores", "1")
	m.runJob(a, "before")

	a.Kill()
	m.runJob(b, "after")
}

func TestClients_proxyHintWorksWhenPasted(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	m := newTwoMachines(t)
	m.startNode(m.a, nil, "--listen 10.9.0.1:5000")

	for setting, want := range map[string]string{
		"no_proxy=":              "/10.9.0.1",
		"no_proxy=other.example": "/other.example,10.9.0.1",
		"NO_PROXY=other.example": "other.example,10.9.0.1/",
	} {
		env := slices.Concat(m.clientEnv, []string{deadProxy, setting})
		failed := m.start(m.b, env, harness.Binary, "status")
		failed.Wait(harness.DownTimeout)
		_, command, ok := strings.Cut(failed.Log.String(), "bypass the proxy: ")
		if !ok {
			t.Fatalf("%s: no command in %s", setting, failed.Log.String())
		}

		pasted := m.start(m.b, env, "sh", "-c", command+`"$0" status >&2 && printf %s "$NO_PROXY/$no_proxy"`, harness.Binary)
		if code := pasted.Wait(harness.DownTimeout); code != 0 || pasted.Out.String() != want {
			t.Errorf("%s: exit code %d and the lists %q, want 0 and %q, after %s", setting, code, pasted.Out.String(), want, command)
		}
	}
}
