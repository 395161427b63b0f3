package client_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

func TestKind_ofDotsReachesProgramRoutes(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("/v1/programs/{kind}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") })
	c := &client.Client{URLs: []string{"a"}, HTTP: &http.Client{Transport: inProcess{"a": mux}}}
	for _, kind := range []string{".", ".."} {
		errs := map[string]error{}
		_, errs["AddProgram"] = c.AddProgram(t.Context(), kind, api.Registration{})
		_, errs["RemoveProgram"] = c.RemoveProgram(t.Context(), kind)
		_, errs["RemoveRegistration"] = c.RemoveRegistration(t.Context(), api.Program{Kind: kind})
		for call, err := range errs {
			if err != nil {
				t.Errorf("%s(%q): %v", call, kind, err)
			}
		}
	}
}

func TestConsume_errorNamesGeneratedKey(t *testing.T) {
	node := &record{f: func(n int, w http.ResponseWriter, _ *http.Request) {
		if n == 1 {
			panic(http.ErrAbortHandler)
		}
		w.WriteHeader(http.StatusForbidden)
	}}
	s := httptest.NewServer(node)
	defer s.Close()
	c := &client.Client{URLs: []string{s.URL}, WaitMin: time.Millisecond}
	defer c.Close()

	_, err := c.Consume(t.Context(), 10, "")
	e, ok := errors.AsType[*client.ConsumeError](err)
	if !ok || e.Key != node.keys[0] || !strings.Contains(err.Error(), e.Key) {
		t.Errorf("got %v, want a ConsumeError with the key of %q", err, node.keys)
	}
	if got := jobs.CodeOf(err); got != jobs.CodeForbidden {
		t.Errorf("got code %q, want that of the refusal", got)
	}
}
