// Package keys manages a node's authentication material: the pair's certificate authority, the node
// certificates, the gossip key, the tokens of clients, operators and workers, and the short-lived credentials
// issued for those tokens.
//
// Each node has one folder with these files, created by Init. A running node reloads them when they change; if
// a new file is invalid, the node logs a warning and keeps the previous version. Tokens are stored as their
// SHA-256: they are 256 random bits, so a slower hash is not needed.
//
// Authorization is the job of the route table in package server.
package keys

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"workmanager/jobs/lib/textfile"
)

// The files of a node's folder.
const (
	CAFile         = "ca.crt"
	CertFile       = "node.crt"
	KeyFile        = "node.key"
	GossipFile     = "gossip.key"     // AES-256 keys in base64, one per line; the first encrypts
	CredentialFile = "credential.key" // HMAC keys in base64, one per line; the first signs
	ReceiptFile    = "receipt.key"    // Ed25519, PKCS #8
	TokensFile     = "tokens.json"
)

const (
	// pollInterval is how often the files are checked for changes.
	pollInterval = 2 * time.Second
	// warnBefore is how long before a certificate expires the warnings begin, and warnInterval is how often
	// they repeat.
	warnBefore   = 30 * 24 * time.Hour
	warnInterval = 24 * time.Hour
	// APIWarnDays is how many days before the API certificate expires the warnings begin. It is shorter than
	// warnBefore, because certbot renews a certificate only 30 days before it expires.
	APIWarnDays = 14

	handshakeTimeout = 2 * time.Second
	keyBytes         = 32
	maxFile          = 4 << 20
)

// Files locates the keys. Dir is the node's folder; Cert, Key and CA, if set, override files in it. Without
// Dir, the node has TLS but neither tokens nor a gossip key.
type Files struct {
	Dir           string
	Cert, Key, CA string
	// APICert and APIKey are an ordinary server certificate, from any authority, served to callers that
	// request one of its names (SNI). It is not used between the nodes.
	APICert, APIKey string
}

// Given reports whether any field is set.
func (f Files) Given() bool { return f != Files{} }

// Check returns an error if the combination of files is incomplete. It does not open them.
func (f Files) Check() error {
	hasAllFiles := f.Cert != "" && f.Key != "" && f.CA != ""
	switch {
	case (f.APICert == "") != (f.APIKey == ""):
		return errors.New("--api-cert and --api-key must be given together")
	case f.Dir != "" || hasAllFiles:
		return nil
	case f.APICert != "":
		return errors.New("--api-cert needs --keys with the directory from 'workmanager init', which has the tokens and the node's own certificate")
	}
	return errors.New("--tls-cert, --tls-key and --tls-ca must be given together; or give --keys with the directory from 'workmanager init', " +
		"and an ordinary certificate as --api-cert and --api-key")
}

func (f Files) path(given, name string) string {
	if given != "" || f.Dir == "" {
		return given
	}
	return filepath.Join(f.Dir, name)
}

func (f Files) cert() string { return f.path(f.Cert, CertFile) }
func (f Files) key() string  { return f.path(f.Key, KeyFile) }
func (f Files) ca() string   { return f.path(f.CA, CAFile) }

// NodeName returns the node name in the node's certificate.
func NodeName(f Files) (string, error) {
	c, err := readFirstCert(f.cert())
	if err != nil {
		return "", err
	}
	if !IsNodeCertificate(c) {
		return "", errNotNodeCertificate(f.cert(), c)
	}
	return c.Subject.CommonName, nil
}

// Keys are the keys of a running node. It is safe for concurrent use.
type Keys struct {
	files Files
	now   func() time.Time
	log   *slog.Logger
	dial  net.Dialer

	tls        atomic.Pointer[identity]
	api        atomic.Pointer[tls.Certificate] // nil without Files.APICert
	gossip     atomic.Pointer[[][]byte]
	credential atomic.Pointer[[][]byte] // the keys of CredentialFile
	tokens     atomic.Pointer[map[string]Token]

	mu          sync.Mutex        // guards the rest
	seen        map[string]string // by name of a fileGroup: its files' hashes at the last check
	lastWarning time.Time
	onGossip    func([][]byte)

	loggedOut struct {
		sync.Mutex                  // guards nonces
		nonces     map[string]int64 // expiry in Unix seconds of each logged-out session, by nonce
	}
}

// identity is the node's certificate and the authorities that it trusts.
type identity struct {
	cert   *tls.Certificate
	roots  *x509.CertPool
	expiry Expiry
}

// Expiry holds the expiry times of the certificates.
type Expiry struct {
	Node, CA time.Time
	API      time.Time // zero without an API certificate
}

// Open reads the keys. If a file is missing or invalid, the error names it. Call Run to watch for changes.
func Open(f Files, now func() time.Time, log *slog.Logger) (*Keys, error) {
	if err := f.Check(); err != nil {
		return nil, err
	}
	k := &Keys{files: f, now: now, log: log, seen: map[string]string{}, dial: net.Dialer{Timeout: time.Second, KeepAlive: 5 * time.Second}}
	var errs []error
	for _, p := range k.fileGroups() {
		p.hasChanged()
		errs = append(errs, p.load())
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("read the keys: %w", err)
	}
	for _, name := range []string{f.key(), f.APIKey, k.inDir(GossipFile), k.inDir(CredentialFile), k.inDir(ReceiptFile)} {
		if fi, err := os.Stat(name); name != "" && err == nil && IsExposed(fi) {
			log.Warn("a key file is accessible to other users; make it 0600", "file", name, "mode", fi.Mode().Perm().String())
		}
	}
	k.warnOfExpiry()
	return k, nil
}

// IsExposed reports whether other users can access a key file. A file owned by root may be readable by its group, if
// this process is not root: that is how Kubernetes mounts a secret.
func IsExposed(fi fs.FileInfo) bool {
	if st, ok := fi.Sys().(*syscall.Stat_t); ok && st.Uid == 0 && os.Geteuid() != 0 {
		return fi.Mode().Perm()&0o037 != 0
	}
	return fi.Mode().Perm()&0o077 != 0
}

// fileGroup is a set of files that are loaded, or rejected, together.
type fileGroup struct {
	k     *Keys
	name  string
	files []string
	load  func() error
}

func (k *Keys) inDir(name string) string { return k.files.path("", name) }

func (k *Keys) fileGroups() []fileGroup {
	fileGroups := []fileGroup{{k, "certificate", []string{k.files.cert(), k.files.key(), k.files.ca()}, k.loadTLS}}
	if k.files.APICert != "" {
		fileGroups = append(fileGroups, fileGroup{k, "API certificate", []string{k.files.APICert, k.files.APIKey}, k.loadAPI})
	}
	if k.files.Dir != "" {
		fileGroups = append(fileGroups,
			fileGroup{k, "gossip key", []string{k.inDir(GossipFile)}, k.loadGossip},
			fileGroup{k, "credential key", []string{k.inDir(CredentialFile)}, k.loadCredential},
			fileGroup{k, "tokens", []string{k.inDir(TokensFile)}, k.loadTokens})
	}
	return fileGroups
}

// hasChanged reports whether the group's files have changed since the last call. It compares contents, since
// a chown or a new symbolic link need not change time or size. mu is held, except during Open.
func (p fileGroup) hasChanged() bool {
	var now strings.Builder
	for _, name := range p.files {
		b, err := read(name)
		fmt.Fprintf(&now, "%x %v;", sha256.Sum256(b), err)
	}
	was := p.k.seen[p.name]
	p.k.seen[p.name] = now.String()
	return was != now.String()
}

// Run reloads the files when they change or a signal arrives on reload, until ctx is done.
func (k *Keys) Run(ctx context.Context, reload <-chan os.Signal) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		forced := false
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-reload:
			forced = true
		}
		k.Reload(forced)
		k.warnOfExpiry()
	}
}

// Reload reads the files that have changed, or all files if forced. If a file cannot be loaded, Reload logs a
// warning and keeps the previous version.
func (k *Keys) Reload(forced bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range k.fileGroups() {
		if !p.hasChanged() && !forced {
			continue
		}
		if err := p.load(); err != nil {
			k.log.Warn("new "+p.name+" refused, keeping the previous version", "err", err)
			continue
		}
		k.log.Info(p.name + " reloaded")
	}
}

// OnGossip registers f to be called with the gossip keys whenever they are reloaded.
func (k *Keys) OnGossip(f func(ring [][]byte)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.onGossip = f
}

// Gossip returns the gossip keys, with the encryption key first, or nil if there are none. k may be nil.
func (k *Keys) Gossip() [][]byte {
	if k == nil {
		return nil
	}
	if p := k.gossip.Load(); p != nil {
		return *p
	}
	return nil
}

// Tokens reports whether callers must present a token.
func (k *Keys) Tokens() bool { return k.files.Dir != "" }

// Name returns the node name in the node's certificate.
func (k *Keys) Name() string { return k.tls.Load().cert.Leaf.Subject.CommonName }

// Expiry returns the expiry times of the certificates.
func (k *Keys) Expiry() Expiry {
	e := k.tls.Load().expiry
	if cert := k.api.Load(); cert != nil {
		e.API = cert.Leaf.NotAfter.UTC()
	}
	return e
}

// warnOfExpiry logs a warning, at most once a day, if a certificate expires soon.
func (k *Keys) warnOfExpiry() {
	e, now := k.Expiry(), k.now()
	if now.Sub(k.lastWarning) < warnInterval && !k.lastWarning.IsZero() {
		return
	}
	for what, at := range map[string]time.Time{"the node's certificate": e.Node, "the pair's authority": e.CA} {
		if left := at.Sub(now); left < warnBefore {
			k.lastWarning = now
			k.log.Warn("a certificate expires soon; renew it with 'workmanager init --renew'", "which", what, "at", at, "days_left", DaysLeft(at, now))
		}
	}
	if left := DaysLeft(e.API, now); !e.API.IsZero() && left < APIWarnDays {
		k.lastWarning = now
		k.log.Warn("the API certificate is near or past its expiry; replace the files of --api-cert and --api-key", "at", e.API, "days_left", left)
	}
}

// DaysLeft returns the whole days until at, negative once it is past.
func DaysLeft(at, now time.Time) int {
	d := at.Sub(now)
	if d < 0 {
		return -int(-d/(24*time.Hour)) - 1
	}
	return int(d / (24 * time.Hour))
}

// Covers returns nil if the node's certificate is valid for a host.
func (k *Keys) Covers(host string) error { return k.tls.Load().cert.Leaf.VerifyHostname(host) }

// Check loads and validates the certificates, and returns their expiry times.
func Check(f Files, now time.Time) (Expiry, error) {
	k := &Keys{files: f, now: func() time.Time { return now }}
	if err := k.loadTLS(); err != nil {
		return Expiry{}, err
	}
	return k.Expiry(), nil
}

// GossipKeys reads the gossip keys in a node's folder. The first is the encryption key.
func GossipKeys(dir string) ([][]byte, error) { return readKeyRing(filepath.Join(dir, GossipFile)) }

func (k *Keys) loadGossip() error {
	ring, err := readKeyRing(k.inDir(GossipFile))
	if err != nil {
		return err
	}
	k.gossip.Store(&ring)
	if k.onGossip != nil {
		k.onGossip(ring)
	}
	return nil
}

func (k *Keys) loadCredential() error {
	ring, err := readKeyRing(k.inDir(CredentialFile))
	if err != nil {
		return err
	}
	k.credential.Store(&ring)
	return nil
}

func (k *Keys) loadTokens() error {
	list, err := readTokens(k.inDir(TokensFile))
	if err != nil {
		return err
	}
	byID := make(map[string]Token, len(list))
	for _, t := range list {
		byID[t.ID] = t
	}
	k.tokens.Store(&byID)
	return nil
}

// ciphers are the accepted TLS 1.2 cipher suites: those with forward secrecy and authenticated encryption. All
// TLS 1.3 suites have both.
var ciphers = []uint16{
	tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
	tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
}

// Server returns the listener's settings. A client certificate is optional, but must come from the pair's
// authority. Only callers that request a name in peerDomain are asked for one, since a browser would prompt
// its user. Sessions are not resumed, so that every connection's certificate is verified.
func (k *Keys) Server() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			cfg := &tls.Config{
				MinVersion: tls.VersionTLS12, CipherSuites: ciphers, NextProtos: []string{"http/1.1"},
				SessionTicketsDisabled: true, Time: k.now,
			}
			id := k.tls.Load()
			if cert := k.apiCertificate(id, hello.ServerName); cert != nil {
				cfg.Certificates = []tls.Certificate{*cert}
				return cfg, nil
			}
			cfg.Certificates = []tls.Certificate{*id.cert}
			if isPeerHost(hello.ServerName) {
				cfg.ClientCAs = id.roots
				cfg.ClientAuth = tls.VerifyClientCertIfGiven
			}
			return cfg, nil
		},
	}
}

// Dialer returns k.Dial, or nil if k is nil.
func (k *Keys) Dialer() func(ctx context.Context, addr, node string) (net.Conn, error) {
	if k == nil {
		return nil
	}
	return k.Dial
}

// Dial connects to a node of the pair, presenting this node's certificate. The server is verified by node
// name, not by address.
func (k *Keys) Dial(ctx context.Context, addr, node string) (net.Conn, error) {
	conn, err := k.dial.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	id := k.tls.Load()
	c := tls.Client(conn, &tls.Config{
		MinVersion: tls.VersionTLS12, CipherSuites: ciphers, NextProtos: []string{"http/1.1"},
		Certificates: []tls.Certificate{*id.cert}, RootCAs: id.roots, ServerName: peerHost(node), Time: k.now,
	})
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := c.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, fmt.Errorf("node %s at %s: %w", node, addr, err)
	}
	return c, nil
}

func read(name string) ([]byte, error) {
	fi, err := os.Stat(name)
	if err != nil {
		return nil, err
	}
	if fi.Size() > maxFile {
		return nil, fmt.Errorf("%s: file too large (%d bytes)", name, fi.Size())
	}
	b, err := os.ReadFile(name)
	return textfile.Decode(b), err
}

// readKeyRing reads 32-byte keys in base64, one per line. Errors do not quote the line, which may be a key.
func readKeyRing(name string) ([][]byte, error) {
	b, err := read(name)
	if err != nil {
		return nil, err
	}
	var ring [][]byte
	n := 0
	for sc := bufio.NewScanner(bytes.NewReader(b)); sc.Scan(); {
		n++
		line := strings.TrimSpace(sc.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		key, err := base64.StdEncoding.DecodeString(line)
		if err != nil || len(key) != keyBytes {
			return nil, fmt.Errorf("%s: line %d is not a key of %d bytes in base64", name, n, keyBytes)
		}
		ring = append(ring, key)
	}
	if len(ring) == 0 {
		return nil, fmt.Errorf("%s: no key found", name)
	}
	return ring, nil
}
