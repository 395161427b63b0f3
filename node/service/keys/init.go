package keys

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"workmanager/jobs/lib/disk"
	"workmanager/jobs/lib/durable"
)

// The files that Init writes next to the nodes' folders. The CA key signs node certificates, and should not be
// copied to any node.
const (
	CAKeyFile      = "ca.key"
	ReceiptPubFile = "receipt.pub"
	EnvFile        = "client.env"

	CATTL   = 10 * 365 * 24 * time.Hour
	NodeTTL = 365 * 24 * time.Hour
	// backdate lets machines with slow clocks accept a new certificate.
	backdate = time.Hour
)

// Host is a node's name, with the DNS names and IP addresses for its certificate.
type Host struct {
	Node  string
	Hosts []string
}

// Made describes the keys that Init created.
type Made struct {
	Fingerprint string            `json:"fingerprint"` // SHA-256 of the CA certificate
	Folders     map[string]string `json:"folders"`     // keyed by node name
	Tokens      map[string]string `json:"tokens"`      // keyed by role; the only plaintext copy
	CA          []byte            `json:"-"`           // the authority's certificate, as DER
}

// ErrExists is returned if keys already exist.
var ErrExists = errors.New("keys already exist")

// Init creates a cluster's keys in dir, which must be empty or absent: a folder for each node, ready to be
// copied, the CA key, and a file with a client's environment variables. env returns that file's text.
func Init(dir string, nodes []Host, ttl time.Duration, now time.Time, env func(made Made) string) (made Made, err error) {
	if len(nodes) == 0 {
		return Made{}, errors.New("no node name given")
	}
	seen := map[string]bool{}
	for _, n := range nodes {
		if !isValidName(n.Node) || strings.Trim(n.Node, "._") != n.Node || strings.Contains(n.Node, "_") || seen[strings.ToLower(n.Node)] {
			return Made{}, fmt.Errorf("node %q: want a unique name of letters, digits and hyphens", n.Node)
		}
		seen[strings.ToLower(n.Node)] = true
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return Made{}, err
	}
	unlock, err := lock(dir)
	if err != nil {
		return Made{}, err
	}
	defer unlock()
	entries, err := os.ReadDir(dir)
	entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return e.Name() == disk.LostAndFound })
	if err != nil || len(entries) > 0 {
		return Made{}, errors.Join(err, fmt.Errorf("%s is not empty: %w", dir, ErrExists))
	}
	if err := os.Chmod(dir, 0o700); err != nil { // an empty directory may have existed
		return Made{}, err
	}
	var done []string
	defer func() {
		if err != nil { // remove the partial output
			for _, name := range done {
				err = errors.Join(err, os.RemoveAll(name))
			}
		}
	}()
	put := func(b []byte, path ...string) error {
		name := filepath.Join(append([]string{dir}, path...)...)
		done = append(done, name)
		return create(name, b)
	}

	caKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return Made{}, err
	}
	var tag [4]byte
	_, _ = rand.Read(tag[:]) // never fails
	ca, caDER, err := signCert(&x509.Certificate{
		Subject:   pkix.Name{Organization: []string{"workmanager"}, CommonName: "workmanager pair " + hex.EncodeToString(tag[:])},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(CATTL),
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}, nil, caKey.Public(), caKey)
	if err != nil {
		return Made{}, err
	}
	caKeyPEM, err := keyPEM(caKey)
	if err != nil {
		return Made{}, err
	}
	_, receipt, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return Made{}, err
	}
	receiptPEM, err := keyPEM(receipt)
	if err != nil {
		return Made{}, err
	}
	pub, err := x509.MarshalPKIXPublicKey(receipt.Public())
	if err != nil {
		return Made{}, err
	}
	caPEM := certificatePEM(caDER)
	sum := sha256.Sum256(caDER)
	made = Made{CA: caDER, Fingerprint: "SHA256:" + hex.EncodeToString(sum[:]), Folders: map[string]string{}, Tokens: map[string]string{}}
	var tokens []Token
	for _, role := range InitRoles {
		t, text, err := newToken(role, "init", 0, now)
		if err != nil {
			return Made{}, err
		}
		tokens, made.Tokens[role] = append(tokens, t), text
	}
	gossip, signing := newKeyRing(), newKeyRing()

	for _, n := range nodes {
		folder := filepath.Join(dir, n.Node)
		done = append(done, folder)
		if err := os.Mkdir(folder, 0o700); err != nil {
			return Made{}, err
		}
		certPEM, certKey, err := nodeCert(n, ca, caKey, ttl, now)
		if err != nil {
			return Made{}, err
		}
		err = errors.Join(
			put(caPEM, n.Node, CAFile), put(certPEM, n.Node, CertFile), put(certKey, n.Node, KeyFile), put(gossip, n.Node, GossipFile),
			put(signing, n.Node, CredentialFile), put(receiptPEM, n.Node, ReceiptFile), writeTokens(filepath.Join(folder, TokensFile), tokens))
		if err != nil {
			return Made{}, err
		}
		made.Folders[n.Node] = folder
	}
	err = errors.Join(put(caPEM, CAFile), put(caKeyPEM, CAKeyFile),
		put(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: pub}), ReceiptPubFile), put([]byte(env(made)), EnvFile))
	return made, err
}

// Renew issues new certificates and keys, from the same CA, to the named nodes, or to all nodes below dir if
// none is named. A node keeps its DNS names unless others are given, and its IP addresses unless any host is given.
// Renew returns the renewed folders.
func Renew(dir string, nodes []Host, ttl time.Duration, now time.Time) ([]string, error) {
	authority, chain, err := readKeyPair(filepath.Join(dir, CAFile), filepath.Join(dir, CAKeyFile))
	if err != nil {
		return nil, err
	}
	caKey, ok := authority.PrivateKey.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("%s: not a signing key", CAKeyFile)
	}

	dirs, err := nodeFolders(dir)
	if err != nil {
		return nil, err
	}
	unlock, err := lock(dirs...) // concurrent renewals could leave a mismatched key and certificate
	if err != nil {
		return nil, err
	}
	defer unlock()
	var renewed []string
	for _, folder := range dirs {
		name := filepath.Base(folder)
		i := slices.IndexFunc(nodes, func(n Host) bool { return n.Node == name })
		if len(nodes) > 0 && i < 0 {
			continue
		}

		n := Host{Node: name}
		if i >= 0 {
			n = nodes[i]
		}
		if n.Hosts, err = renewedHosts(filepath.Join(folder, CertFile), n.Hosts); err != nil {
			return renewed, err
		}

		certPEM, key, err := nodeCert(n, chain[0], caKey, ttl, now)
		if err != nil {
			return renewed, err
		}
		for _, c := range chain {
			if isRoot := bytes.Equal(c.RawIssuer, c.RawSubject); !isRoot {
				certPEM = append(certPEM, certificatePEM(c.Raw)...)
			}
		}

		// A node that reloads between the two writes sees a mismatched pair, and keeps its old pair until the
		// next reload.
		if err := errors.Join(durable.WriteFileForOwner(filepath.Join(folder, KeyFile), key), durable.WriteFileForOwner(filepath.Join(folder, CertFile), certPEM)); err != nil {
			return renewed, err
		}
		renewed = append(renewed, folder)
	}

	for _, n := range nodes {
		if !slices.Contains(renewed, filepath.Join(dir, n.Node)) {
			return renewed, fmt.Errorf("%s has no node %s", dir, n.Node)
		}
	}
	return renewed, nil
}

// renewedHosts returns the hosts for the certificate that replaces the one in file.
func renewedHosts(file string, given []string) ([]string, error) {
	if slices.ContainsFunc(given, func(host string) bool { return net.ParseIP(host) == nil }) {
		return given, nil
	}

	old, err := readFirstCert(file)
	switch {
	case err != nil && len(given) == 0:
		return nil, err
	case err != nil: // a renewal with hosts repairs a missing or damaged certificate
		return given, nil
	case len(given) > 0:
		return slices.Concat(given, old.DNSNames), nil
	}

	hosts := old.DNSNames
	for _, ip := range old.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts, nil
}

// nodeCert makes a node's certificate, for both ends of a connection, and its key.
func nodeCert(n Host, ca *x509.Certificate, caKey crypto.Signer, ttl time.Duration, now time.Time) (certPEM, key []byte, err error) {
	if now.After(ca.NotAfter) {
		return nil, nil, fmt.Errorf("%w: %s", errCAExpired, RenewCAAdvice)
	}

	priv, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	t := &x509.Certificate{
		Subject:   pkix.Name{Organization: []string{"workmanager"}, OrganizationalUnit: []string{"node"}, CommonName: n.Node},
		NotBefore: now.Add(-backdate), NotAfter: now.Add(ttl),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	if t.NotAfter.After(ca.NotAfter) {
		t.NotAfter = ca.NotAfter
	}
	for _, h := range append([]string{peerHost(n.Node), "localhost", "127.0.0.1", "::1"}, n.Hosts...) {
		if ip := net.ParseIP(h); ip != nil {
			if !slices.ContainsFunc(t.IPAddresses, ip.Equal) {
				t.IPAddresses = append(t.IPAddresses, ip)
			}
		} else if !slices.Contains(t.DNSNames, h) {
			t.DNSNames = append(t.DNSNames, h)
		}
	}
	_, der, err := signCert(t, ca, priv.Public(), caKey)
	if err != nil {
		return nil, nil, fmt.Errorf("certificate of node %s: %w", n.Node, err)
	}
	if key, err = keyPEM(priv); err != nil {
		return nil, nil, err
	}
	return certificatePEM(der), key, nil
}

// signCert signs a certificate. If parent is nil, the certificate is self-signed.
func signCert(t, parent *x509.Certificate, pub crypto.PublicKey, key crypto.Signer) (*x509.Certificate, []byte, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, nil, err
	}
	t.SerialNumber = serial
	if parent == nil {
		parent = t
	}
	der, err := x509.CreateCertificate(rand.Reader, t, parent, pub, key)
	if err != nil {
		return nil, nil, err
	}
	c, err := x509.ParseCertificate(der)
	return c, der, err
}

func keyPEM(key any) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

func newKeyRing() []byte {
	var key [keyBytes]byte
	_, _ = rand.Read(key[:]) // never fails
	return []byte(base64.StdEncoding.EncodeToString(key[:]) + "\n")
}

// create writes a new file, which only its owner can open.
func create(name string, b []byte) error {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Sync(), f.Close())
}
