//go:build linux

package harness

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/web/client"
)

// Keys is what workmanager init prints.
type Keys struct {
	Tokens map[string]string `json:"tokens"`
}

// InitKeys creates the keys of a pair in dir.
func InitKeys(t testing.TB, dir string) (made Keys) {
	t.Helper()
	p := Command(t, "init", "--out", dir, "--node", "a=127.0.0.1", "--node", "b=127.0.0.2", "-o", "json")
	if err := json.Unmarshal([]byte(p.Out.String()), &made); p.Code != 0 || err != nil || len(made.Tokens) != 3 {
		t.Fatalf("init: exit code %d, %v: %s", p.Code, err, p.Log.String())
	}
	return made
}

// TLSClient returns a client that knows the authority of a pair.
func TLSClient(t testing.TB, dir string) *http.Client {
	t.Helper()
	tr := &http.Transport{TLSClientConfig: TLSConfig(t, dir)}
	t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr, Timeout: 30 * time.Second}
}

// TLSConfig returns a configuration that trusts the authority of the keys in dir.
func TLSConfig(t testing.TB, dir string) *tls.Config {
	t.Helper()
	pool := x509.NewCertPool()
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	if err != nil || !pool.AppendCertsFromPEM(ca) {
		t.Error("no authority", err)
	}
	return &tls.Config{RootCAs: pool}
}

// AskTLS sends one request over HTTPS, with the token unless it is empty.
func (n *Node) AskTLS(method, path, body, token string) (Reply, error) {
	headers := []string{"Content-Type", "application/octet-stream"}
	if token != "" {
		headers = append(headers, "Authorization", "Bearer "+token)
	}
	return n.AskAt("https://"+n.Addr+path, method, strings.NewReader(body), headers...)
}

// Answers says what is wrong with the answer of one request, "" if it has the
// status.
func (n *Node) Answers(token, method, path string, status int) string {
	r, err := n.AskTLS(method, path, "", token)
	if err != nil {
		return err.Error()
	}
	if r.Status != status {
		return fmt.Sprintf("%s %s: %v, want %d", method, path, r, status)
	}
	return ""
}

// StartClosedNode starts a node that requires tokens, and returns it with its keys and the named
// clients.
func StartClosedNode(t *testing.T, names ...string) (n *Node, keys string, clients map[string]*client.Client) {
	t.Helper()
	keys = filepath.Join(t.TempDir(), "keys")
	InitKeys(t, keys)
	addr := jobstest.ReserveAddr(t)
	clients = map[string]*client.Client{}
	for _, name := range names {
		p := Command(t, "token", "create", "--keys", keys, "--role", "client", "--name", name)
		if p.Code != 0 {
			t.Fatalf("token create: exit code %d: %s", p.Code, p.Log.String())
		}
		c := &client.Client{URLs: []string{"https://" + addr}, Token: strings.TrimSpace(p.Out.String()), CAFile: filepath.Join(keys, "ca.crt")}
		t.Cleanup(c.Close)
		clients[name] = c
	}
	n = &Node{Addr: addr, Dir: t.TempDir(), HTTP: TLSClient(t, keys)}
	n.Process = Launch(t, "node", Binary, "node", "--keys", filepath.Join(keys, "a"), "--listen", n.Addr, "--gossip", "",
		"--data-dir", n.Dir, "--workers", "0", "--log-format", "text")
	Poll(t, UpTimeout, "the node serves", func() string { return n.Answers("", "GET", "/readyz", 200) })
	return n, keys, clients
}
