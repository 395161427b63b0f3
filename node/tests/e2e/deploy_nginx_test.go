//go:build linux

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/service/keys/keystest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
	"workmanager/web/client"
)

// companyCA writes a root to dir/ca.crt, and returns an intermediate two levels below it.
func companyCA(t *testing.T, dir string) *keystest.Cert {
	issuer := keystest.Issue(t, nil, keystest.Authority("root"), nil)
	keystest.WriteFile(t, filepath.Join(dir, "ca.crt"), issuer.PEM())
	for _, name := range []string{"policy", "issuing"} {
		issuer = keystest.Issue(t, issuer, keystest.Authority(name), nil)
	}
	return issuer
}

func onLoopback(template x509.Certificate) x509.Certificate {
	template.IPAddresses = []net.IP{{127, 0, 0, 1}}
	return template
}

// startKeyedPair starts nodes a and b on loopback, and waits until they are in sync. trust is the directory
// with the ca.crt that verifies them.
func startKeyedPair(t *testing.T, keys, trust string, flags func(label string) []string) []*harness.Node {
	gossip := []string{jobstest.ReserveAddr(t), jobstest.ReserveAddr(t)}
	var nodes []*harness.Node
	for i, label := range []string{"a", "b"} {
		addr := jobstest.ReserveAddr(t)
		argv := []string{harness.Binary, "node", "--keys", filepath.Join(keys, label), "--listen", addr,
			"--gossip", gossip[i], "--join", gossip[1-i], "--data-dir", t.TempDir(), "--workers", "1"}
		nodes = append(nodes, &harness.Node{Process: harness.Launch(t, "node "+label, append(argv, flags(label)...)...), Addr: addr, HTTP: harness.TLSClient(t, trust)})
	}
	for _, n := range nodes {
		harness.Poll(t, harness.SyncTimeout, n.Name+" is in sync", func() string { return notReady(n) })
	}
	return nodes
}

// useClients runs a job through the command line, its worker, and the Python and JavaScript clients.
func useClients(t *testing.T, env ...string) {
	harness.Need(t, false, "python3", "node")
	dir := t.TempDir()
	begin := func(argv ...string) *harness.Process {
		return harness.LaunchBy(t, func(cmd *exec.Cmd) error {
			cmd.Dir = dir
			cmd.Env = append(append(cmd.Env, env...), "PYTHONPATH="+jobstest.Path("web/clients"), "XDG_STATE_HOME="+dir, "XDG_CACHE_HOME="+dir)
			return harness.StartHere(cmd)
		}, argv[0], argv...)
	}
	worker := begin(harness.Binary, "worker", "--kind", "upper=tr a-z A-Z", "--cores", "1")
	large := strings.Repeat("large\n", 400_000)
	harness.WriteText(t, filepath.Join(dir, "input"), large)
	for _, p := range []*harness.Process{
		begin(harness.Binary, "enqueue", "--kind", "upper", "--wait", "input"),
		begin("python3", "-B", "-c", `import workmanager
queue = workmanager.Client()
print(queue.output(queue.submit("upper", open("input").read()), timeout=120).decode(), end="")`),
		begin("node", "--input-type=module", "-e", `import { Client } from `+quoted(jobstest.Path("web/clients/workmanager.mjs"))+`;
import { readFileSync } from "node:fs";
const queue = new Client();
process.stdout.write(await queue.output(await queue.submit("upper", readFileSync("input")), { timeout: 120 }));`),
	} {
		if code := p.Wait(3 * time.Minute); code != 0 || p.Out.String() != strings.ToUpper(large) {
			t.Errorf("%s: exit code %d, output %q", p.Name, code, harness.Tail(p.Out.String(), 100))
		}
	}
	worker.Signal(syscall.SIGTERM)
	worker.Wait(harness.DownTimeout)
}

// Both nodes have chains from one authority of the user, and an API certificate from another.
//
// Guarantee: deployment.
func TestDeploy_apiCertificate(t *testing.T) {
	tier.Soak(t)
	t.Parallel()
	keys, pairDir, apiDir := filepath.Join(t.TempDir(), "keys"), t.TempDir(), t.TempDir()
	token := harness.InitKeys(t, keys).Tokens["client"]
	pairCA, apiCA := companyCA(t, pairDir), companyCA(t, apiDir)
	cert, key := filepath.Join(apiDir, "fullchain.pem"), filepath.Join(apiDir, "privkey.pem")
	template := onLoopback(keystest.Server("localhost")) // the one name that resolves everywhere
	keystest.Issue(t, apiCA, template, nil).Write(t, cert, key)
	nodes := startKeyedPair(t, keys, pairDir, func(label string) []string {
		own := filepath.Join(pairDir, label)
		keystest.Issue(t, pairCA, onLoopback(keystest.Node(label)), nil).Write(t, own+".crt", own+".key")
		return []string{"--tls-cert", own + ".crt", "--tls-key", own + ".key", "--tls-ca", filepath.Join(pairDir, "ca.crt"), "--api-cert", cert, "--api-key", key}
	})
	a := nodes[0]
	url, root := "https://"+strings.Replace(a.Addr, "127.0.0.1", "localhost", 1), filepath.Join(apiDir, "ca.crt")
	env := []string{"WORKMANAGER_TOKEN=" + token, "WORKMANAGER_NODE=" + url}
	t.Run("system_roots", func(t *testing.T) { useClients(t, append(env, "SSL_CERT_FILE="+root, "NODE_EXTRA_CA_CERTS="+root)...) })
	t.Run("company_root", func(t *testing.T) { useClients(t, append(env, "WORKMANAGER_CA="+root)...) })

	template.NotAfter = time.Now().Add(10*24*time.Hour + time.Hour)
	renewed := keystest.Issue(t, apiCA, template, nil)
	renewed.Write(t, cert, key)
	harness.Poll(t, harness.UpTimeout, "the node loads the new certificate", func() string {
		r, err := a.AskTLS("GET", "/metrics", "", token)
		if !bytes.Contains(r.Body, fmt.Appendf(nil, `{certificate="api"} %v`, float64(renewed.NotAfter.Unix()))) {
			return fmt.Sprint(r, err)
		}
		return ""
	})
	if p := harness.Command(t, "status", "-o", "table", "--node", url, "--ca", root, "--token", token); !strings.Contains(p.Out.String(), "The API certificate of a expires in 10 days") {
		t.Errorf("status: %s%s", p.Out.String(), p.Log.String())
	}
}

// proxiedPair is a pair behind nginx, as the manual sets it up.
type proxiedPair struct {
	nodes  []*harness.Node
	front  *harness.Node // nginx; its client connects from 127.0.0.7
	base   string        // the URL, with the prefix
	root   string        // the file with the root of nginx's certificate
	tokens map[string]string
}

func startProxiedPair(t *testing.T) *proxiedPair {
	harness.Need(t, false, "nginx")
	keys := filepath.Join(t.TempDir(), "keys")
	tokens := harness.InitKeys(t, keys).Tokens
	nodes := startKeyedPair(t, keys, keys, func(string) []string {
		return []string{"--trusted-proxies", "127.0.0.1", "--max-input-bytes", "20MiB"}
	})
	return startReverseProxy(t, keys, tokens, nodes)
}

// startReverseProxy starts nginx with the manual's configuration.
func startReverseProxy(t *testing.T, keys string, tokens map[string]string, nodes []*harness.Node) *proxiedPair {
	dir, company := t.TempDir(), t.TempDir()
	p := &proxiedPair{nodes: nodes, tokens: tokens, root: filepath.Join(company, "ca.crt")}
	keystest.Issue(t, companyCA(t, company), onLoopback(keystest.Server("queue.example.com")), nil).
		Write(t, filepath.Join(keys, "fullchain.pem"), filepath.Join(keys, "privkey.pem"))

	_, config, _ := strings.Cut(harness.ReadText(t, jobstest.Path("web/docs/pair.md")), "```nginx\n")
	config, _, _ = strings.Cut(config, "```")
	addr := jobstest.ReserveAddr(t)
	config = strings.NewReplacer("443", addr, "10.0.0.1:5000", p.nodes[0].Addr, "10.0.0.2:5000", p.nodes[1].Addr, "/etc/nginx/workmanager", keys).Replace(config)
	harness.WriteText(t, filepath.Join(dir, "nginx.conf"), `daemon off; master_process off; pid pid; error_log stderr;
events {}
http {
	access_log off; gzip on;
	client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
`+config+"}")
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: harness.TLSConfig(t, company).RootCAs, ServerName: "queue.example.com"},
		DialContext:     (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IP{127, 0, 0, 7}}}).DialContext,
	}
	t.Cleanup(transport.CloseIdleConnections)
	p.base = "https://" + addr + "/queue"
	p.front = &harness.Node{
		Process: harness.Launch(t, "nginx", "nginx", "-e", "stderr", "-p", dir, "-c", "nginx.conf"),
		Addr:    addr, HTTP: &http.Client{Transport: transport, Timeout: 3 * time.Minute},
	}
	harness.Poll(t, harness.UpTimeout, "nginx forwards", func() string { return p.front.Answers("", "GET", "/queue/readyz", 200) })
	return p
}

// send makes a request through nginx, as the operator.
func (p *proxiedPair) send(method, path string, body io.Reader, headers ...string) (harness.Reply, error) {
	headers = append([]string{"Authorization", "Bearer " + p.tokens["operator"], "Content-Type", "application/octet-stream"}, headers...)
	return p.front.AskAt(p.base+path, method, body, headers...)
}

func (p *proxiedPair) must(t *testing.T, status int, method, path string, body io.Reader, headers ...string) harness.Reply {
	t.Helper()
	r, err := p.send(method, path, body, headers...)
	if err != nil || r.Status != status {
		t.Fatalf("%s %s: %v, %v; want %d", method, path, r, err, status)
	}
	return r
}

// client returns a Go client of the proxy.
func (p *proxiedPair) client(t *testing.T) *client.Client {
	c := &client.Client{URLs: []string{p.base + "/"}, CAFile: p.root, Token: p.tokens["operator"]}
	t.Cleanup(c.Close)
	return c
}

// serveEcho runs a Go worker through the proxy that returns each input.
func (p *proxiedPair) serveEcho(t *testing.T, kind string) {
	c := p.client(t)
	served := make(chan error)
	go func() {
		served <- c.Serve(t.Context(), kind, client.ServeOptions{}, func(_ context.Context, input io.Reader, _ client.Leased) (io.Reader, error) {
			return input, nil
		})
	}()
	t.Cleanup(func() { <-served })
}

// TestDeploy_nginx runs the manual's configuration in front of a pair.
//
// Guarantee: deployment.
func TestDeploy_nginx(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	p := startProxiedPair(t)
	t.Run("prefix", p.testPrefix)
	t.Run("addresses", p.testAddresses)
	t.Run("events_and_long_poll", p.testWaiting)
	t.Run("large_bodies", p.testLargeBodies)
	t.Run("batches", p.testBatches)
	t.Run("clients", func(t *testing.T) {
		useClients(t, "WORKMANAGER_NODE="+p.base+"/", "WORKMANAGER_CA="+p.root, "WORKMANAGER_TOKEN="+p.tokens["client"])
	})
	t.Run("dashboard", p.testDashboard)
	t.Run("node_fails", p.testNodeFails)
}

func (p *proxiedPair) testPrefix(t *testing.T) {
	r := p.must(t, 201, "POST", "/v1/kinds/idle@1/jobs", strings.NewReader("x"))
	var job api.Job
	harness.Decode(t, r, &job)
	if got := r.Header.Get("Location"); got != "/queue/v1/jobs/"+job.ID {
		t.Errorf("Location is %q", got)
	}
	for _, path := range []string{"", "/v1/status/", "/redoc", "/docs/pair", "/openapi.json", "/clients/workmanager.py"} {
		p.must(t, 200, "GET", path, nil) // outside the prefix, nginx has only 404
	}
	// The caller's own key counts, and a unique job gets none.
	first := p.must(t, 200, "PUT", "/enqueue?iterations=1", strings.NewReader("x"), "Idempotency-Key", "k")
	again := p.must(t, 200, "PUT", "/enqueue?iterations=1", strings.NewReader("x"), "Idempotency-Key", "k")
	if !bytes.Equal(first.Body, again.Body) {
		t.Errorf("one key made two jobs: %v, %v", first, again)
	}
	p.serveEcho(t, "unique")
	p.must(t, 200, "POST", "/v1/kinds/unique/run?group=g&unique=true", strings.NewReader("x"))
	p.must(t, 200, "PUT", "/v1/run/unique?group=g&unique=true", strings.NewReader("x"))
}

func (p *proxiedPair) testAddresses(t *testing.T) {
	p.must(t, 401, "GET", "/v1/status", nil, "Authorization", "Bearer wm_unknown", "X-Forwarded-For", "192.0.2.1")
	var logs []byte
	for _, n := range p.nodes {
		r, err := n.AskTLS("GET", "/v1/audit", "", p.tokens["operator"])
		if err != nil {
			t.Fatal(err)
		}
		logs = append(logs, r.Body...)
	}
	if !bytes.Contains(logs, []byte(`"address":"127.0.0.7"`)) {
		t.Errorf("the audit logs lack the caller's address: %s", logs)
	}
}

func (p *proxiedPair) testWaiting(t *testing.T) {
	leased := make(chan string, 1)
	go func() {
		r, err := p.send("POST", "/v1/work/late?wait=50s", nil)
		leased <- fmt.Sprint(r, err)
	}()
	req, err := http.NewRequestWithContext(t.Context(), "GET", p.base+"/v1/events", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+p.tokens["operator"])
	resp, err := p.front.HTTP.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	await := func(text string) {
		for !strings.Contains(lines.Text(), text) {
			if !lines.Scan() {
				t.Fatalf("no event has %q: %v", text, lines.Err())
			}
		}
	}
	await("event: status")
	p.must(t, 201, "POST", "/v1/kinds/late/jobs?delay=1s", strings.NewReader("awaited"))
	await(`"late"`)
	if got := <-leased; !strings.HasPrefix(got, "200 awaited") {
		t.Errorf("the long poll got %s", got)
	}
}

func (p *proxiedPair) testLargeBodies(t *testing.T) {
	p.serveEcho(t, "echo")
	data := bytes.Repeat([]byte("0123456789abcdef"), 1<<20)
	chunked := io.MultiReader(bytes.NewReader(data))
	if r := p.must(t, 200, "PUT", "/v1/run/echo", chunked); !bytes.Equal(r.Body, data) {
		t.Errorf("the output has %d bytes, and differs from the input", len(r.Body))
	}
	tooLarge := client.Task{Kind: "echo", Input: client.Bytes(bytes.Repeat(data, 2))}
	if _, err := p.client(t).Submit(t.Context(), tooLarge); jobs.CodeOf(err) != jobs.CodeTooLarge || !strings.Contains(err.Error(), "--max-input-bytes") {
		t.Errorf("an input over the nodes' limit: %v", err)
	}
}

// nginx stops forwarding a request once the response has begun.
func (p *proxiedPair) testBatches(t *testing.T) {
	const count = 1500
	data := strings.Repeat("x", 16<<10)
	line := fmt.Sprintf(`{"data":%q,"iterations":1}`+"\n", data)
	r := p.must(t, 200, "POST", "/v1/jobs/batch", strings.NewReader(strings.Repeat(line, count)), "Content-Type", api.MediaNDJSON)
	if got := bytes.Count(r.Body, []byte(`"id"`)); got != count {
		t.Errorf("%d of %d lines were accepted: %v", got, count, r)
	}

	// The Go client fills its window more than once, and sends the last job only after the others are acknowledged.
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	acknowledged := make(chan struct{})
	batch := func(yield func(client.Submission) bool) {
		for range count {
			yield(client.Submission{Data: []byte(data), Iterations: 1})
		}
		select {
		case <-acknowledged:
			yield(client.Submission{Data: []byte("last"), Iterations: 1})
		case <-ctx.Done():
		}
	}
	got := 0
	for s, err := range p.client(t).Batch(ctx, batch, jobs.AckDefault) {
		if err != nil || s.Err != nil || s.Existed {
			t.Fatalf("after %d jobs: %+v, %v", got, s, err)
		}
		got++
		if got == count {
			close(acknowledged)
		}
	}
	if got != count+1 {
		t.Errorf("%d of %d jobs were acknowledged", got, count+1)
	}
}

func (p *proxiedPair) testDashboard(t *testing.T) {
	b := browse(t, p.base, chromedp.IgnoreCertErrors)
	b.until(20*time.Second, "#main", "Log in")
	b.leave(chromedp.SendKeys("#token", p.tokens["operator"]), chromedp.KeyEvent(kb.Enter))
	b.until(20*time.Second, "#age-text", "live")
	id := b.submit(inputFile(t, "nginx.bin", "nginx"), "2")
	b.until(30*time.Second, row(id), "completed", harness.Chain("nginx", 2)[:20])
	b.leave(chromedp.Click(`nav a[href="docs/index"]`))
	b.says("article", "workmanager run")
}

// Node a dies after it has stored jobs whose callers still wait. nginx repeats their requests at b.
func (p *proxiedPair) testNodeFails(t *testing.T) {
	const count = 4 // spread over both nodes
	replies := make(chan string, count)
	for range count {
		go func() {
			r, err := p.send("PUT", "/v1/run/once", strings.NewReader("input"))
			replies <- fmt.Sprint(r, err)
		}()
	}
	hasEachOnce := func() string {
		r, err := p.nodes[1].AskTLS("GET", "/v1/jobs?kind=once", "", p.tokens["operator"])
		if got := bytes.Count(r.Body, []byte(`"id"`)); got != count {
			return fmt.Sprintf("b has %d jobs, want %d: %v", got, count, err)
		}
		return ""
	}
	harness.Poll(t, harness.SyncTimeout, "b has the jobs", hasEachOnce)
	p.nodes[0].Kill()
	p.serveEcho(t, "once")
	for range count {
		if got := <-replies; !strings.HasPrefix(got, "200 input") {
			t.Errorf("a waiting caller got %s", got)
		}
	}
	if problem := hasEachOnce(); problem != "" {
		t.Error(problem)
	}
	for range 4 {
		p.must(t, 201, "POST", "/v1/kinds/idle/jobs", bytes.NewReader(make([]byte, 2<<20)))
	}
}
