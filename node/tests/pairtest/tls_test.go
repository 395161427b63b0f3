package pairtest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"workmanager/node/service/keys"
	"workmanager/web/client"
)

// pairKeys are the keys of a pair that uses TLS and tokens.
type pairKeys struct {
	keys.Made
	dir string
}

// useKeys gives both nodes keys, from their next start.
func (p *virtualPair) useKeys() *pairKeys {
	k := &pairKeys{dir: filepath.Join(p.t.TempDir(), "keys")}
	var err error
	k.Made, err = keys.Init(k.dir, []keys.Host{p.x.keysHost(), p.y.keysHost()}, keys.NodeTTL, time.Now(), func(keys.Made) string { return "" })
	p.must(err)

	for _, n := range p.nodes() {
		n.cfg.Keys.Dir = k.Folders[n.cfg.Name]
	}
	return k
}

func (n *virtualNode) keysHost() keys.Host {
	return keys.Host{Node: n.cfg.Name, Hosts: []string{n.cfg.Name + ".invalid"}}
}

// tlsConfig returns a client's configuration that trusts the CA of n.
func (n *virtualNode) tlsConfig() (*tls.Config, error) {
	ca, err := os.ReadFile(filepath.Join(n.cfg.Keys.Dir, keys.CAFile))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	return &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}, err
}

// dialPeer connects to the node at addr. With keys it does as keys.Keys.Dial, which needs a socket.
func (n *virtualNode) dialPeer(ctx context.Context, addr, _ string) (net.Conn, error) {
	host, ok := n.p.hosts.Load(addr)
	if !ok {
		return nil, syscall.EHOSTUNREACH
	}

	conn, err := host.(*virtualNode).connect(ctx, n)
	dir := n.cfg.Keys.Dir
	if err != nil || dir == "" {
		return conn, err
	}

	cfg, err := n.tlsConfig()
	if err != nil {
		return nil, err
	}
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, keys.CertFile), filepath.Join(dir, keys.KeyFile))
	if err != nil {
		return nil, err
	}
	cfg.Certificates, cfg.ServerName = []tls.Certificate{cert}, n.peer.cfg.Name+".node.workmanager.internal"

	secure := tls.Client(conn, cfg)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return secure, nil
}

// clientTransport has the timeouts of a client's own transports, which need sockets.
type clientTransport struct{ short, longPoll *http.Transport }

func (t clientTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Query().Has("wait") {
		return t.longPoll.RoundTrip(r)
	}
	return t.short.RoundTrip(r)
}

// newClient returns an operator's client that tries the nodes in the given order. k is nil for a pair without keys.
func (p *virtualPair) newClient(k *pairKeys, nodes ...*virtualNode) *client.Client {
	longPoll := &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		if addr == p.x.cfg.Advertise {
			return p.x.connect(ctx, nil)
		}
		return p.y.connect(ctx, nil)
	}}
	c, scheme := &client.Client{}, "http://"
	if k != nil {
		var err error
		longPoll.TLSClientConfig, err = p.x.tlsConfig()
		p.must(err)
		c.Token, scheme = k.Tokens[keys.Operator], "https://"
	}

	short := longPoll.Clone()
	short.ResponseHeaderTimeout = 15 * time.Second
	c.HTTP = &http.Client{Transport: clientTransport{short, longPoll}}
	for _, n := range nodes {
		c.URLs = append(c.URLs, scheme+n.cfg.Advertise)
	}
	return c
}
