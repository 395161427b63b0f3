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

func TestKey_invalidCharacterIsReported(t *testing.T) {
	c := newNodeClient(t)
	ctx, data := t.Context(), client.Bytes([]byte("x"))
	for b := range byte(0x81) {
		if '!' <= b && b <= '~' {
			continue
		}
		key := string([]byte{'a', b, 'z'})
		errs := map[string]error{}
		_, errs["Submit"] = c.Submit(ctx, client.Task{Kind: "k", Key: key})
		_, errs["Submit with input"] = c.Submit(ctx, client.Task{Kind: "k", Key: key, Input: data})
		_, _, errs["Enqueue"] = c.Enqueue(ctx, data, 1, client.EnqueueOptions{Key: key})
		_, errs["Consume"] = c.Consume(ctx, 1, key)
		for call, err := range errs {
			if jobs.CodeOf(err) != jobs.CodeInvalid || !strings.Contains(err.Error(), "Key: character 2") {
				t.Fatalf("%s, key %q: %v", call, key, err)
			}
		}
	}
}

func TestKind_ofDotsIsLimitedAndLeased(t *testing.T) {
	c := newNodeClient(t)
	ctx := t.Context()
	submitToK(t, c, client.Task{}) // must not be leased
	for _, kind := range []string{".", "..", "..."} {
		for range 3 {
			if _, err := c.Submit(ctx, client.Task{Kind: kind}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := c.SetLimit(ctx, kind, api.KindLimit{Concurrency: 2}); err != nil {
			t.Errorf("SetLimit(%q): %v", kind, err)
		}
		if limit, err := c.Limit(ctx, kind); err != nil || limit.Concurrency != 2 {
			t.Errorf("Limit(%q) = %+v, %v", kind, limit, err)
		}
		taken, err := c.TakeBatch(ctx, kind, client.WorkOptions{}, 10)
		if err != nil || len(taken) != 2 || taken[0].Kind != kind {
			t.Errorf("TakeBatch(%q) = %v, %v; want 2 jobs of that kind", kind, taken, err)
		}
	}
}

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
