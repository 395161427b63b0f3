package keys

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/service/keys/keystest"
)

func openFiles(f Files) (*Keys, *jobstest.Buffer, error) {
	log := &jobstest.Buffer{}
	k, err := Open(f, func() time.Time { return testNow }, slog.New(slog.NewTextHandler(log, nil)))
	return k, log, err
}

// authorities returns a root and the last of a chain of intermediates below it.
func authorities(t *testing.T, intermediates int) (root, issuer *keystest.Cert) {
	root = keystest.Issue(t, nil, keystest.Authority("root"), nil)
	issuer = root
	for i := range intermediates {
		issuer = keystest.Issue(t, issuer, keystest.Authority("intermediate "+string(rune('A'+i))), nil)
	}
	return root, issuer
}

// ownFiles writes a certificate of the user's own authority.
func ownFiles(t *testing.T, root, leaf *keystest.Cert) Files {
	dir := t.TempDir()
	f := Files{Cert: filepath.Join(dir, "cert.pem"), Key: filepath.Join(dir, "key.pem"), CA: filepath.Join(dir, "root.pem")}
	leaf.Write(t, f.Cert, f.Key)
	keystest.WriteFile(t, f.CA, root.PEM())
	return f
}

// handshake serves one connection that dial makes, and returns what the server saw.
func handshake(t *testing.T, server *Keys, dial func(addr string) (net.Conn, error)) (tls.ConnectionState, error) {
	l := jobstest.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	dialed := make(chan error, 1)
	go func() {
		c, err := dial(l.Addr().String())
		if err == nil {
			t.Cleanup(func() { c.Close() })
		}
		dialed <- err
	}()
	c := tls.Server(jobstest.Must(l.Accept()), server.Server())
	defer c.Close()
	err := c.HandshakeContext(t.Context())
	return c.ConnectionState(), errors.Join(err, <-dialed)
}

// peerSeenBy returns the node that server identifies when client dials it.
func peerSeenBy(t *testing.T, server, client *Keys) string {
	t.Helper()
	state, err := handshake(t, server, func(addr string) (net.Conn, error) { return client.Dial(t.Context(), addr, server.Name()) })
	if err != nil || len(state.VerifiedChains) == 0 {
		t.Fatalf("%s dials %s: %v", client.Name(), server.Name(), err)
	}
	return state.VerifiedChains[0][0].Subject.CommonName
}

// served returns the common name of the certificate that a caller gets for a server name.
func served(t *testing.T, k *Keys, name string) string {
	t.Helper()
	cfg := jobstest.Must(k.Server().GetConfigForClient(&tls.ClientHelloInfo{ServerName: name}))
	return cfg.Certificates[0].Leaf.Subject.CommonName
}

func TestOpen_acceptsChainsAndKeyFormats(t *testing.T) {
	t.Parallel()
	rsaKey := jobstest.Must(rsa.GenerateKey(rand.Reader, 2048))
	ecKey := jobstest.Must(ecdsa.GenerateKey(elliptic.P384(), rand.Reader))
	edKey := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	block := func(kind string, der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}) }
	pkcs8 := func(key any) []byte { return block("PRIVATE KEY", jobstest.Must(x509.MarshalPKCS8PrivateKey(key))) }
	keys := map[string]struct {
		crypto.Signer
		text []byte
	}{
		"rsa_pkcs1": {rsaKey, block("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey))},
		"rsa_pkcs8": {rsaKey, pkcs8(rsaKey)},
		"ec_sec1":   {ecKey, slices.Concat(block("EC PARAMETERS", []byte{6, 5, 43, 129, 4, 0, 34}), block("EC PRIVATE KEY", jobstest.Must(x509.MarshalECPrivateKey(ecKey))))},
		"ed25519":   {edKey, pkcs8(edKey)},
	}
	root, issuer := authorities(t, 3)
	b, _, err := openFiles(ownFiles(t, root, keystest.Issue(t, issuer, keystest.Node("b"), nil)))
	if err != nil {
		t.Fatal(err)
	}
	layouts := map[string]func(chain [][]byte) []byte{
		"in_order":      func(c [][]byte) []byte { return slices.Concat(c...) },
		"with_root":     func(c [][]byte) []byte { return slices.Concat(append(c, root.PEM())...) },
		"issuers_mixed": func(c [][]byte) []byte { return slices.Concat(c[0], c[3], c[1], c[2]) },
		"with_comments": func(c [][]byte) []byte { return bytes.Join(c, []byte("Bag Attributes\nsubject=CN = x\n")) },
	}
	for keyName, key := range keys {
		for layoutName, layout := range layouts {
			t.Run(keyName+"/"+layoutName, func(t *testing.T) {
				leaf := keystest.Issue(t, issuer, keystest.Node("a"), key.Signer)
				f := ownFiles(t, root, leaf)
				for _, newline := range []string{"\n", "\r\n"} {
					for file, text := range map[string][]byte{f.Cert: layout(leaf.Chain), f.Key: key.text, f.CA: root.PEM()} {
						keystest.WriteFile(t, file, bytes.ReplaceAll(text, []byte("\n"), []byte(newline)))
					}
					a, _, err := openFiles(f)
					if err != nil {
						t.Fatal(err)
					}
					if got := peerSeenBy(t, a, b) + peerSeenBy(t, b, a); got != "ba" {
						t.Errorf("the nodes identify each other as %q", got)
					}
				}
			})
		}
	}
}

func TestOpen_explainsUnusableCertificates(t *testing.T) {
	root, issuer := authorities(t, 2)
	leaf := keystest.Issue(t, issuer, keystest.Node("a"), nil)
	use := func(template x509.Certificate) func(*Files) {
		return func(f *Files) { keystest.Issue(t, issuer, template, nil).Write(t, f.Cert, f.Key) }
	}
	chain := func(blocks ...[]byte) func(*Files) {
		return func(f *Files) { keystest.WriteFile(t, f.Cert, blocks...) }
	}
	serverOnly := keystest.Node("a")
	serverOnly.ExtKeyUsage = serverOnly.ExtKeyUsage[:1]
	for name, c := range map[string]struct {
		change func(*Files)
		want   []string
	}{
		"reversed":             {chain(leaf.Chain[2], leaf.Chain[1], leaf.Chain[0]), []string{"cert.pem is in the wrong order", `"CN=a" first`}},
		"intermediate_missing": {chain(leaf.Chain[:2]...), []string{"followed by its intermediates", "unknown authority"}},
		"truncated":            {chain(leaf.Chain[0], leaf.Chain[1][:200]), []string{"cert.pem: a certificate is truncated"}},
		"ordinary":             {use(keystest.Server("queue.example.com")), []string{"a.node.workmanager.internal", "--api-cert and --api-key"}},
		"wildcard":             {use(keystest.Server("*.example.com")), []string{"a.node.workmanager.internal", "--api-cert"}},
		"no_peer_name":         {use(keystest.Server("east")), []string{"east.node.workmanager.internal"}},
		"server_only":          {use(serverOnly), []string{"server and client authentication"}},
		"passphrase": {func(f *Files) {
			keystest.WriteFile(t, f.Key, pem.EncodeToMemory(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte("x")}))
		}, []string{"key.pem is protected by a passphrase"}},
		"no_ca":            {func(f *Files) { f.CA = "" }, []string{"--tls-ca must be given together", "--api-cert"}},
		"api_without_key":  {func(f *Files) { f.APICert = f.Cert }, []string{"--api-cert and --api-key must be given together"}},
		"api_without_keys": {func(f *Files) { *f = Files{APICert: f.Cert, APIKey: f.Key} }, []string{"--api-cert needs --keys"}},
		"api_without_name": {func(f *Files) {
			f.APICert, f.APIKey = f.Cert+".api", f.Key+".api"
			keystest.Issue(t, issuer, x509.Certificate{IPAddresses: []net.IP{{10, 0, 0, 1}}}, nil).Write(t, f.APICert, f.APIKey)
		}, []string{"cert.pem.api has no DNS name"}},
	} {
		t.Run(name, func(t *testing.T) {
			f := ownFiles(t, root, leaf)
			c.change(&f)
			_, _, err := openFiles(f)
			for _, want := range c.want {
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("got %v, want an error with %q", err, want)
				}
			}
			// A wrong name would be refused as --name, and hide the error above.
			if node, err := NodeName(f); err == nil && node != "a" {
				t.Errorf("NodeName = %q", node)
			}
		})
	}
}

func TestCheck_expiryFollowsTheVerifiedChain(t *testing.T) {
	expiring := func(name string, days int) x509.Certificate {
		c := keystest.Authority(name)
		c.NotAfter = testNow.AddDate(0, 0, days)
		return c
	}
	unrelated := keystest.Issue(t, nil, expiring("unrelated", 1), nil)
	root := keystest.Issue(t, nil, expiring("root", 900), nil)
	issuer := keystest.Issue(t, root, expiring("intermediate", 5), nil)
	f := ownFiles(t, root, keystest.Issue(t, issuer, keystest.Node("a"), nil))
	keystest.WriteFile(t, f.CA, unrelated.PEM(), root.PEM())
	got, err := Check(f, testNow)
	if err != nil || !got.Node.Equal(issuer.NotAfter) || !got.CA.Equal(root.NotAfter) {
		t.Errorf("Check = %+v, %v; want the expiry of the intermediate and of the root", got, err)
	}
}

func TestRenew_withIntermediateWritesTheChain(t *testing.T) {
	dir, _ := cluster(t)
	root, issuer := authorities(t, 2)
	issuer.Write(t, filepath.Join(dir, CAFile), filepath.Join(dir, CAKeyFile))
	keystest.WriteFile(t, filepath.Join(dir, "a", CAFile), root.PEM())
	if _, err := Renew(dir, nil, NodeTTL, testNow); err != nil {
		t.Fatal(err)
	}
	if _, err := Check(Files{Dir: filepath.Join(dir, "a")}, testNow); err != nil {
		t.Error(err)
	}
}

// apiFiles returns the files of node a in dir, with an API certificate.
func apiFiles(t *testing.T, dir string, cert *keystest.Cert) Files {
	f := Files{Dir: filepath.Join(dir, "a"), APICert: filepath.Join(dir, "fullchain.pem"), APIKey: filepath.Join(dir, "privkey.pem")}
	cert.Write(t, f.APICert, f.APIKey)
	return f
}

// Guarantee: credentials.
func TestServer_choosesCertificateByServerName(t *testing.T) {
	dir, _ := cluster(t) // node a is also a.example
	root, issuer := authorities(t, 2)
	const api = "queue.example.com"
	template := keystest.Server(api, "Jobs.Example.ORG", "*.example", "*.node.workmanager.internal", "localhost")
	template.IPAddresses = []net.IP{{10, 0, 0, 1}}
	a, log, err := openFiles(apiFiles(t, dir, keystest.Issue(t, issuer, template, nil)))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		api: api, "QUEUE.Example.Com": api, "jobs.example.org": api, "any.example": api,
		"": "a", "10.0.0.1": "a", "localhost": "a", "a.example": "a", "A.EXAMPLE": "a", "two.labels.example": "a", "other.example.com": "a",
		"a.node.workmanager.internal": "a", "B.Node.Workmanager.Internal": "a",
	} {
		if got := served(t, a, name); got != want {
			t.Errorf("server name %q gets the certificate of %s, want %s", name, got, want)
		}
	}
	if !strings.Contains(log.String(), "name=localhost") {
		t.Errorf("no warning about a name of both certificates: %s", log)
	}
	b, _ := open(t, filepath.Join(dir, "b"), &testNow)
	if got := peerSeenBy(t, a, b); got != "b" {
		t.Errorf("the peer is %q", got)
	}

	// A certificate for node b from the API's authority identifies nobody, under either name.
	other := keystest.Issue(t, issuer, keystest.Node("b"), nil)
	shown := jobstest.Must(tls.X509KeyPair(slices.Concat(other.Chain...), jobstest.Must(keyPEM(other.Key))))
	roots := a.tls.Load().roots.Clone()
	roots.AddCert(root.Certificate)
	for name, wantServed := range map[string]bool{api: true, peerHost("a"): false} {
		state, err := handshake(t, a, func(addr string) (net.Conn, error) {
			return tls.Dial("tcp", addr, &tls.Config{ServerName: name, RootCAs: roots, Time: a.now,
				GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &shown, nil }})
		})
		if len(state.VerifiedChains) > 0 || (err == nil) != wantServed {
			t.Errorf("%s: %d verified chains, error %v", name, len(state.VerifiedChains), err)
		}
	}
}

func TestServer_asksOnlyPeersForACertificate(t *testing.T) {
	dir, _ := cluster(t)
	a, _ := open(t, filepath.Join(dir, "a"), &testNow)
	b, _ := open(t, filepath.Join(dir, "b"), &testNow)

	for name, want := range map[string]bool{
		"a.node.workmanager.internal": true, // what every release sends
		"A.Node.Workmanager.Internal": true,
		"127.0.0.1":                   false,
		"localhost":                   false,
		"a.example":                   false,
	} {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			asked := false
			cfg := &tls.Config{ServerName: name, RootCAs: a.tls.Load().roots, Time: a.now, MaxVersion: version}
			cfg.NextProtos = []string{"h2", "http/1.1"}
			cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				asked = true
				return b.tls.Load().cert, nil
			}

			state, err := handshake(t, a, func(addr string) (net.Conn, error) { return tls.Dial("tcp", addr, cfg) })
			if err != nil || state.NegotiatedProtocol != "http/1.1" {
				t.Fatalf("%s, %s: protocol %q, error %v", name, tls.VersionName(version), state.NegotiatedProtocol, err)
			}
			if isPeer := len(state.VerifiedChains) > 0; asked != want || isPeer != want {
				t.Errorf("%s, %s: asked %t and verified %t, want %t", name, tls.VersionName(version), asked, isPeer, want)
			}
		}
	}
}

// certbot writes new files, and then replaces one symbolic link after the other.
func TestReload_renewsTheAPICertificate(t *testing.T) {
	dir, _ := cluster(t)
	_, issuer := authorities(t, 1)
	const name = "queue.example.com"
	issue := func(days int) *keystest.Cert {
		template := keystest.Server(name)
		template.NotAfter = testNow.AddDate(0, 0, days)
		return keystest.Issue(t, issuer, template, nil)
	}
	f := apiFiles(t, dir, issue(-1))
	k, log, err := openFiles(f)
	if err != nil || !strings.Contains(log.String(), "past its expiry") {
		t.Fatalf("an expired certificate at the start: %v, log: %s", err, log)
	}
	check := func(step string, days, warnings int) {
		t.Helper()
		k.Reload(false)
		k.Reload(false)
		if got := k.Expiry().API; !got.Equal(testNow.AddDate(0, 0, days)) || served(t, k, name) != name {
			t.Errorf("%s: the certificate expires at %v, want %d days left", step, got, days)
		}
		if got := strings.Count(log.String(), "new API certificate refused"); got != warnings {
			t.Errorf("%s: %d warnings, want %d: %s", step, got, warnings, log)
		}
	}
	link := func(file string) {
		if err := errors.Join(os.Remove(file), os.Symlink(file+".2", file)); err != nil {
			t.Fatal(err)
		}
	}
	issue(90).Write(t, f.APICert+".2", f.APIKey+".2")
	link(f.APICert)
	check("only the certificate is new", -1, 1)
	link(f.APIKey)
	check("both are new", 90, 1)
	issue(-2).Write(t, f.APICert, f.APIKey)
	check("an expired one", 90, 2)

	// The remedy changes neither time nor size, as with chown.
	issue(80).Write(t, f.APICert, f.APIKey)
	key := jobstest.Must(os.ReadFile(f.APIKey))
	replaceKey := func(text []byte) {
		keystest.WriteFile(t, f.APIKey, text)
		if err := os.Chtimes(f.APIKey, testNow, testNow); err != nil {
			t.Fatal(err)
		}
	}
	replaceKey(bytes.Repeat([]byte("x"), len(key)))
	check("an unreadable key", 90, 3)
	replaceKey(key)
	check("the key is readable again", 80, 3)

	leaf := issue(70)
	leaf.Chain = leaf.Chain[:1]
	leaf.Write(t, f.APICert, f.APIKey)
	check("without its intermediate", 70, 3)
	if got := strings.Count(log.String(), "has no intermediates"); got != 1 {
		t.Errorf("%d warnings about intermediates, want 1: %s", got, log)
	}
}

func TestRenew_hosts(t *testing.T) {
	for name, tt := range map[string]struct {
		given     string
		isDamaged bool
		want      string // the hosts that the new certificate covers, or "" for an error
	}{
		"none keeps all":            {"", false, "10.0.0.1 old.example"},
		"addresses keep the names":  {"10.0.0.2 fd00::2", false, "10.0.0.2 fd00::2 old.example"},
		"a name replaces all":       {"10.0.0.2 new.example", false, "10.0.0.2 new.example"},
		"localhost drops the names": {"10.0.0.1 localhost", false, "10.0.0.1"},
		"damaged, with an address":  {"10.0.0.2", true, "10.0.0.2"},
		"damaged, without hosts":    {"", true, ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if _, err := Init(dir, []Host{{"a", []string{"10.0.0.1", "old.example"}}}, NodeTTL, testNow, func(Made) string { return "" }); err != nil {
				t.Fatal(err)
			}
			file := filepath.Join(dir, "a", CertFile)
			if tt.isDamaged {
				if err := os.Truncate(file, 100); err != nil {
					t.Fatal(err)
				}
			}
			_, err := Renew(dir, []Host{{"a", strings.Fields(tt.given)}}, NodeTTL, testNow)
			if wantErr := tt.want == ""; (err != nil) != wantErr {
				t.Fatalf("Renew: %v; want an error: %v", err, wantErr)
			}
			if err != nil {
				return
			}
			cert, _, err := readKeyPair(file, filepath.Join(dir, "a", KeyFile))
			if err != nil {
				t.Fatal(err)
			}
			var covered []string
			for _, host := range []string{"10.0.0.1", "10.0.0.2", "fd00::2", "old.example", "new.example"} {
				if cert.Leaf.VerifyHostname(host) == nil {
					covered = append(covered, host)
				}
			}
			if got := strings.Join(covered, " "); got != tt.want {
				t.Errorf("the certificate covers %q, want %q", got, tt.want)
			}
		})
	}
}
