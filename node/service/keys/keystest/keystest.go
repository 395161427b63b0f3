// Package keystest issues certificates as a company's or a public authority would, for tests.
package keystest

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"os"
	"slices"
	"testing"
	"time"
)

// Cert is a certificate with its private key.
type Cert struct {
	*x509.Certificate
	Key crypto.Signer
	// Chain has the certificate and its issuers in PEM, without the root.
	Chain [][]byte
}

// Authority returns the template of an authority's certificate.
func Authority(name string) x509.Certificate {
	return x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: true, KeyUsage: x509.KeyUsageCertSign}
}

// Server returns the template of an ordinary server certificate.
func Server(names ...string) x509.Certificate {
	return x509.Certificate{
		Subject: pkix.Name{CommonName: names[0]}, DNSNames: names,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
}

// Node returns the template of a node's certificate.
func Node(name string, hosts ...string) x509.Certificate {
	c := Server(append([]string{name + ".node.workmanager.internal"}, hosts...)...)
	c.Subject.CommonName = name
	c.ExtKeyUsage = append(c.ExtKeyUsage, x509.ExtKeyUsageClientAuth)
	return c
}

// Issue signs a template. A nil issuer makes a root, and a nil key is generated.
func Issue(t testing.TB, issuer *Cert, template x509.Certificate, key crypto.Signer) *Cert {
	t.Helper()
	var err error
	if key == nil {
		if key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
			t.Fatal(err)
		}
	}
	template.BasicConstraintsValid = true
	template.NotBefore = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
	if template.NotAfter.IsZero() {
		template.NotAfter = template.NotBefore.AddDate(100, 0, 0)
	}
	c := &Cert{Certificate: &template, Key: key}
	if issuer == nil {
		issuer = c
	}
	der, err := x509.CreateCertificate(rand.Reader, &template, issuer.Certificate, key.Public(), issuer.Key)
	if err != nil {
		t.Fatal(err)
	}
	if c.Certificate, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	if issuer != c {
		c.Chain = append([][]byte{c.PEM()}, issuer.Chain...)
	}
	return c
}

// PEM returns the certificate alone.
func (c *Cert) PEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
}

// Write writes the chain, and the key in PKCS #8.
func (c *Cert) Write(t testing.TB, certFile, keyFile string) {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(c.Key)
	if err != nil {
		t.Fatal(err)
	}
	WriteFile(t, keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
	WriteFile(t, certFile, c.Chain...)
}

// WriteFile writes the blocks to a file that only its owner can read.
func WriteFile(t testing.TB, name string, blocks ...[]byte) {
	t.Helper()
	if err := os.WriteFile(name, slices.Concat(blocks...), 0o600); err != nil {
		t.Fatal(err)
	}
}
