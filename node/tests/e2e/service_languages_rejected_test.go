//go:build linux

package e2e

import (
	"crypto"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/service/keys/keystest"
	"workmanager/node/tests/e2e/harness"
)

// refusalWarning is part of each client's warning about nodes that it waits for.
const refusalWarning = "for now: "

// addressState is how an address of a mockPair treats clients.
type addressState string

const (
	addressOK           addressState = "ok"
	addressDown         addressState = "down"
	addressExpired      addressState = "expired certificate"
	addressUnknownCA    addressState = "unknown CA"
	addressUnauthorized addressState = "401"
)

// mockPair is two TLS servers that imitate nodes. Each request takes a new connection.
type mockPair struct {
	t   *testing.T
	env []string // configures a client

	mu     sync.Mutex // guards the fields below
	states [2]addressState
	counts map[string]int // since the last change of states: "handshake", and the requests by path
	job    string         // the JSON of a job that the next lease request gets
}

func newMockPair(t *testing.T) *mockPair {
	ca := keystest.Issue(t, nil, keystest.Authority("ours"), nil)
	caFile := filepath.Join(t.TempDir(), "ca.crt")
	keystest.WriteFile(t, caFile, ca.PEM())

	valid := onLoopback(keystest.Node("a"))
	expired := valid
	expired.NotAfter = time.Now().Add(-time.Hour)
	trusted := keystest.Issue(t, ca, valid, nil)
	certificates := map[addressState]*keystest.Cert{
		addressOK:           trusted,
		addressUnauthorized: trusted,
		addressExpired:      keystest.Issue(t, ca, expired, nil),
		addressUnknownCA:    keystest.Issue(t, keystest.Issue(t, nil, keystest.Authority("other"), nil), valid, nil),
	}

	p := &mockPair{t: t}
	p.set(addressOK, addressOK)
	var urls []string
	for i := range p.states {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(i, w, r) }))
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		server.Config.SetKeepAlivesEnabled(false)
		server.TLS = &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			cert := certificates[p.record(i, "handshake")]
			if cert == nil {
				return nil, hello.Conn.Close()
			}
			return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{cert.Raw}, PrivateKey: cert.Key}}}, nil
		}}
		server.StartTLS()
		t.Cleanup(server.Close)
		urls = append(urls, server.URL)
	}

	p.env = []string{"WORKMANAGER_NODE=" + strings.Join(urls, ","), "WORKMANAGER_CA=" + caFile}
	return p
}

func (p *mockPair) serve(address int, w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // a client that has left needs no response
	if p.record(address, r.URL.Path) == addressUnauthorized {
		w.WriteHeader(http.StatusUnauthorized)
		fmt.Fprint(w, `{"code": "unauthorized", "detail": "unknown token"}`)
		return
	}

	harness.Pause(10 * time.Millisecond) // in place of a long poll
	p.mu.Lock()
	defer p.mu.Unlock()
	fmt.Fprintf(w, `{"id": "1", "cursor": "1", "refused": [], "jobs": [%s]}`+"\n", p.job)
	p.job = ""
}

// record counts an event at an address, and returns the state of that address.
func (p *mockPair) record(address int, event string) addressState {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.counts[event]++
	return p.states[address]
}

func (p *mockPair) set(a, b addressState) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.states = [2]addressState{a, b}
	p.counts = map[string]int{}
}

// await waits until an event has occurred count times. The client must keep running.
func (p *mockPair) await(client *harness.Process, event string, count int) {
	p.t.Helper()
	harness.Poll(p.t, harness.SyncTimeout, fmt.Sprintf("%d times %s", count, event), func() string {
		p.mu.Lock()
		defer p.mu.Unlock()
		if !client.Running() {
			p.t.Fatalf("the client exited at %q:\n%s", p.states, client.Log.String())
		}
		if p.counts[event] < count {
			return fmt.Sprint(p.states, p.counts)
		}
		return ""
	})
}

// checkEveryCombination checks that a client that polls path exits only when both addresses give 401.
func (p *mockPair) checkEveryCombination(client *harness.Process, path string) {
	states := []addressState{addressOK, addressDown, addressExpired, addressUnknownCA, addressUnauthorized}
	for _, a := range states {
		for _, b := range states {
			p.set(addressOK, addressOK) // a success resets the client's backoff
			p.await(client, path, 2)

			p.set(a, b)
			if a != addressUnauthorized || b != addressUnauthorized {
				p.await(client, "handshake", 4) // the rest of a round, a whole round, and the start of the next
			}
		}
	}

	if code := client.Wait(harness.SyncTimeout); code != 1 || !strings.Contains(client.Log.String(), refusalWarning) {
		p.t.Errorf("exit code %d, want a warning and then 1:\n%s", code, client.Log.String())
	}
}

// Guarantee: credentials.
func TestClients_servedCallerExitsOnlyIfEveryAddressRejectsItsToken(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	for _, d := range currentDrivers(t) {
		t.Run(d.argv[0]+" ended", func(t *testing.T) {
			t.Parallel()
			p := newMockPair(t)
			p.checkEveryCombination(driver{t: t, argv: d.argv, env: p.env}.start("follow", "x"), "/v1/ended")
		})

		t.Run(d.argv[0]+" work", func(t *testing.T) {
			t.Parallel()
			p := newMockPair(t)
			finish := filepath.Join(t.TempDir(), "finish")
			p.job = fmt.Sprintf(`{"id": "1", "lease": "t", "attempt": 1, "input_bytes": 0, "needs": {},
				"action": {"kind": "x", "args": ["await", %q]}}`, finish)
			worker := driver{t: t, argv: d.argv, env: p.env}.start("work", "x", "0")
			worker.AwaitText("started 1")

			p.set(addressExpired, addressUnauthorized)
			p.await(worker, "/v1/renewals", 1)
			harness.WriteText(t, finish, "")
			p.await(worker, "/v1/leases", 2)
			p.set(addressOK, addressOK)
			p.await(worker, "/v1/leases", 1)

			p.checkEveryCombination(worker, "/v1/work/x")
		})
	}
}

func TestClients_rejectionEndsAStartOrASingleCall(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := newMockPair(t)
	messages := map[addressState]string{addressExpired: "--renew", addressUnauthorized: "unknown token"}
	for _, d := range currentDrivers(t, p.env...) {
		for state, message := range messages {
			p.set(state, addressDown)
			for _, args := range [][]string{{"work", "x", "0"}, {"follow", "x"}, {"get", "1"}} {
				d.mustFail(message, args...)
			}
		}
	}
}

// rejectingPairs prepare a pair whose node a rejects the returned token, or is rejected by clients.
var rejectingPairs = map[string]func(t *testing.T, p *closedPair) (token string){
	"expired certificate": func(t *testing.T, p *closedPair) string {
		ca, err := tls.LoadX509KeyPair(filepath.Join(p.keys, "ca.crt"), filepath.Join(p.keys, "ca.key"))
		if err != nil {
			t.Fatal(err)
		}
		issuer := &keystest.Cert{Certificate: ca.Leaf, Key: ca.PrivateKey.(crypto.Signer)}

		// A node starts with an expired certificate only if that is the API's. It serves it
		// for a name that its own certificate lacks.
		own := filepath.Join(p.keys, "a", "node")
		keystest.Issue(t, issuer, onLoopback(keystest.Node("a")), nil).Write(t, own+".crt", own+".key")
		expired := keystest.Server("localhost")
		expired.NotAfter = time.Now().Add(-time.Hour)
		cert, key := filepath.Join(p.data, "api.crt"), filepath.Join(p.data, "api.key")
		keystest.Issue(t, issuer, expired, nil).Write(t, cert, key)

		p.flags = append(p.flags, "--api-cert", cert, "--api-key", key)
		return p.made.Tokens["client"]
	},
	"unknown token": func(t *testing.T, p *closedPair) string {
		file := filepath.Join(p.keys, "a", "tokens.json")
		before := harness.ReadText(t, file)
		created := harness.Command(t, "token", "create", "--keys", p.keys, "--role", "client", "--name", "new")
		harness.WriteText(t, file, before)
		return strings.TrimSpace(created.Out.String())
	},
}

// forEachRejectingPair runs a test with the variables of a client that only node b serves.
func forEachRejectingPair(t *testing.T, test func(t *testing.T, p *closedPair, env []string)) {
	t.Parallel()
	for name, prepare := range rejectingPairs {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := idleClosedPair(t)
			p.flags = []string{"--workers", "0"}
			token := prepare(t, p)
			p.a, p.b = p.up("a"), p.up("b")
			p.inStep()

			nodes := "WORKMANAGER_NODE=https://" + strings.Replace(p.addr["a"], "127.0.0.1", "localhost", 1) + ",https://" + p.addr["b"]
			test(t, p, []string{nodes, "WORKMANAGER_TOKEN=" + token, "WORKMANAGER_CA=" + filepath.Join(p.keys, "ca.crt")})
		})
	}
}

// restartB kills node b, and starts it once each client has warned.
func (p *closedPair) restartB(clients ...*harness.Process) {
	p.b.Kill()
	for _, client := range clients {
		client.AwaitText(refusalWarning)
	}
	p.b = p.up("b")
}

// Guarantee: credentials.
func TestClients_outlastARestartOfTheOnlyNodeThatServesThem(t *testing.T) {
	tier.Long(t)
	forEachRejectingPair(t, func(t *testing.T, p *closedPair, env []string) {
		drivers := currentDrivers(t, env...)
		var clients []*harness.Process
		for i, d := range drivers {
			clients = append(clients, d.start("work", fmt.Sprint("x", i), "0"), d.start("follow", fmt.Sprint("x", i)))
		}
		runJobs := func() {
			for i, d := range drivers {
				id := strings.TrimSpace(d.run("submit", fmt.Sprint("x", i), inputFile(t, "input", ""), "{}"))
				clients[2*i+1].AwaitText(id + " completed")
			}
		}

		runJobs()
		p.restartB(clients...)
		runJobs()
	})
}

// Guarantee: credentials.
func TestCelery_outlastsARestartOfTheOnlyNodeThatServesIt(t *testing.T) {
	tier.Soak(t)
	celeryPython(t)
	forEachRejectingPair(t, func(t *testing.T, p *closedPair, env []string) {
		site := newCelerySite(t, append(env, "RUNS=runs")...)
		worker := site.start("", "-m celery -A counting worker -P solo -l info")
		runTask := func() {
			sender := site.start("", "-c "+shellWord("import counting; print(counting.count.delay('x').id)"))
			sender.MustSucceed()
			worker.AwaitText(strings.TrimSpace(sender.Out.String()) + "] succeeded")
		}

		runTask()
		p.restartB(worker)
		runTask()
	})
}
