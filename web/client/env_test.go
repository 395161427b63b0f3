package client_test

import (
	"encoding/base64"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"workmanager/web/client"
)

func TestFromEnv_readsTheVariablesOfTheOtherClients(t *testing.T) {
	if got := client.FromEnv().URLs; len(got) != 1 || got[0] != "http://127.0.0.1:5000" {
		t.Errorf("without variables: got the nodes %q, want the local one", got)
	}

	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte(`{"node":"` + r.Header.Get("Authorization") + `"}`))
	}))
	defer server.Close()
	t.Setenv("WORKMANAGER_NODE", server.Listener.Addr().String())
	t.Setenv("WORKMANAGER_TOKEN", "secret")
	t.Setenv("WORKMANAGER_CA", filepath.Join(t.TempDir(), "absent.crt"))
	t.Setenv("WORKMANAGER_CA_DATA", base64.StdEncoding.EncodeToString(server.Certificate().Raw))

	c := client.FromEnv()
	defer c.Close()
	if st, err := c.Status(t.Context()); err != nil || st.Node != "Bearer secret" {
		t.Errorf("got %q, %v; want the token to arrive over TLS", st.Node, err)
	}
}
