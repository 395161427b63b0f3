package worker

import (
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"workmanager/ec2"
	"workmanager/jobs/command"
	"workmanager/jobs/hash/hashworker"
	"workmanager/jobs/jobstest"
	"workmanager/web/client"
)

func TestRegistered_instanceWithoutSandboxAsksOnlyForHandlers(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing")) // no sandbox can be made then
	var hasAsked atomic.Bool
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/worker/handlers" {
			t.Errorf("unexpected request %s", r.URL)
		}
		hasAsked.Store(true)
		_, _ = w.Write([]byte("{}")) // the worker may have stopped
	}))
	defer node.Close()
	cl := &client.Client{URLs: []string{node.URL}}
	defer cl.Close()
	var log strings.Builder
	r := Registered{Config: hashworker.Config{Cores: 1, Log: slog.New(slog.NewTextHandler(&log, nil))}, Client: cl, IsInstance: true}
	err := r.Run(t.Context(), t.Context(), func(hashworker.Config) error {
		jobstest.Eventually(t, "a request for handler programs", hasAsked.Load)
		return nil
	})
	// A loop for programs would log a second error, about the directory.
	if got := log.String(); err != nil || strings.Count(got, "level=ERROR") != 1 || !strings.Contains(got, "this instance takes no programs") {
		t.Errorf("got %v: %s", err, got)
	}
}

func TestRegistered_withoutSandboxOnlyAFleetsWorkerGoesOn(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing")) // no sandbox can be made then
	var hasAskedForHandlers atomic.Bool
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/worker/handlers" {
			hasAskedForHandlers.Store(true)
		}
		_, _ = w.Write([]byte("{}")) // the worker may have stopped
	}))
	defer node.Close()
	cl := &client.Client{URLs: []string{node.URL}}
	defer cl.Close()

	for name, want := range map[string]error{"laptop": command.ErrSandbox, ec2.ProcessPrefix + "7-0-1": nil} {
		r := Registered{Config: hashworker.Config{Name: name, Cores: 1, Log: slog.New(slog.DiscardHandler)}, Client: cl}
		err := r.Run(t.Context(), t.Context(), func(hashworker.Config) error {
			jobstest.Eventually(t, "a request for handler programs", hasAskedForHandlers.Load)
			return nil
		})
		if !errors.Is(err, want) {
			t.Errorf("worker %s: got error %v, want %v", name, err, want)
		}
	}
}
