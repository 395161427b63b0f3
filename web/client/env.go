package client

import (
	"cmp"
	"encoding/base64"
	"encoding/pem"
	"os"

	"workmanager/web/client/workloop"
)

// FromEnv returns a Client with the settings that the command line and the other clients read, and that a handler process
// gets from its worker: WORKMANAGER_NODE (by default http://127.0.0.1:5000), WORKMANAGER_TOKEN, WORKMANAGER_CA and
// WORKMANAGER_CA_DATA. The caller may set further fields before the first call. [Client.Check] reports an invalid value.
func FromEnv() *Client {
	c := &Client{
		URLs:   []string{cmp.Or(os.Getenv("WORKMANAGER_NODE"), "http://127.0.0.1:5000")},
		Token:  os.Getenv("WORKMANAGER_TOKEN"),
		CAFile: workloop.Unquote(os.Getenv("WORKMANAGER_CA")),
	}
	if der, err := base64.StdEncoding.DecodeString(os.Getenv("WORKMANAGER_CA_DATA")); err == nil && len(der) > 0 {
		c.CACopy = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	}
	return c
}
