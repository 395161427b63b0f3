package client_test

import (
	"net/http"
	"strings"
	"testing"

	"workmanager/web/client"
)

func TestClient_errorsOmitPasswordOfURL(t *testing.T) {
	t.Parallel()
	check := func(name string, err error) {
		t.Helper()
		if err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: got %v, want an error without the password", name, err)
		}
	}
	for _, url := range []string{
		"ftp://ann:s3cret@localhost",
		"http://ann:s3cret/x@localhost",
		"ann:s3cret@localhost:0",
		"http://ann:s3cret@node.example", // not encrypted
	} {
		check(url, (&client.Client{URLs: []string{url}, Token: "token"}).Check())
	}

	newClient := func(h http.HandlerFunc) *client.Client {
		url := strings.Replace(startServer(t, h), "//", "//ann:s3cret@", 1)
		c := &client.Client{URLs: []string{url}, Rounds: 1}
		t.Cleanup(c.Close)
		return c
	}
	broken := newClient(func(_ http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "s3cret" {
			t.Errorf("the server got the password %q", password)
		}
		panic(http.ErrAbortHandler)
	})
	_, err := broken.Status(t.Context())
	check("Status", err)
}
