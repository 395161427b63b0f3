package node

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"workmanager/jobs/lib/durable"
	"workmanager/jobs/lib/textfile"
)

// receiptKeyFile has the signing key for receipts, PKCS #8 in PEM. The file is in the key
// directory, shared by both nodes, or else in the data directory.
const receiptKeyFile = "receipt.key"

// receiptKey returns the key for receipts, which the first start creates. A key is never
// overwritten, because existing receipts refer to the key.
func receiptKey(dir string) (ed25519.PrivateKey, error) {
	name := filepath.Join(dir, receiptKeyFile)
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		return makeReceiptKey(name)
	}
	if err != nil {
		return nil, fmt.Errorf("read the receipt key: %w", err)
	}
	block, _ := pem.Decode(textfile.Decode(text))
	if block == nil {
		return nil, fmt.Errorf("read the receipt key: %s is not a PEM file; move it away and the next start creates a new key, which cannot verify older receipts", name)
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("read the receipt key in %s: %w", name, err)
	}
	private, ok := key.(ed25519.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("read the receipt key: %s holds a %T, want Ed25519", name, key)
	}
	return private, nil
}

func makeReceiptKey(name string) (ed25519.PrivateKey, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("create the receipt key: %w", err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("create the receipt key: %w", err)
	}
	if err := durable.WriteFile(name, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})); err != nil {
		return nil, fmt.Errorf("create the receipt key: %w", err)
	}
	return key, nil
}
