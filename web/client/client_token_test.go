package client_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

func writeProblem(w http.ResponseWriter, status int, code jobs.Code) {
	w.Header().Set("Content-Type", api.MediaProblem)
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"status":%d,"code":%q}`, status, code)
}

func startServer(t *testing.T, h http.HandlerFunc) string {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s.URL
}

func TestToken_isReadFromItsFileForEachRequest(t *testing.T) {
	path := filepath.Join(t.TempDir(), "token")
	sent := make(chan string, 1)
	url := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		sent <- r.Header.Get("Authorization")
		fmt.Fprint(w, "{}")
	})
	missing := &client.Client{URLs: []string{url}, Token: "@" + path}
	if err := missing.Check(); err == nil || !strings.Contains(err.Error(), path) {
		t.Errorf("a missing file gives %v", err)
	}

	if err := os.WriteFile(path, []byte("w\x00m\x00"), 0o600); err != nil {
		t.Fatal(err)
	}
	unmarked := &client.Client{URLs: []string{url}, Token: "@" + path}
	if err := unmarked.Check(); err == nil || !strings.Contains(err.Error(), "save it as UTF-8") {
		t.Errorf("UTF-16 without a byte order mark gives %v", err)
	}

	c := &client.Client{URLs: []string{url}, Token: "@" + path}
	defer c.Close()
	for _, step := range []struct{ text, want string }{{"old\n", "old"}, {"", "old"}, {"new", "new"}, {"\xFF\xFEl\x00e\x00", "le"}, {"\xFE\xFF\x00b\x00e", "be"}} {
		if err := os.WriteFile(path, []byte(step.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Status(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := <-sent; got != "Bearer "+step.want {
			t.Errorf("with %q in the file, the client sent %q", step.text, got)
		}
	}
}

// Guarantee: credentials.
func TestRenewToken_concurrentCalls(t *testing.T) {
	const calls = 8
	var arrived, done sync.WaitGroup
	arrived.Add(calls)
	url := startServer(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer new" {
			fmt.Fprint(w, "{}")
			return
		}
		arrived.Done()
		arrived.Wait() // all calls have sent the old token
		writeProblem(w, http.StatusUnauthorized, jobs.CodeAuth)
	})
	var reads atomic.Int64
	c := &client.Client{URLs: []string{url}, Token: "old", AwayRounds: 10, RenewToken: func() (string, error) {
		if reads.Add(1) == 1 { // the file is being rewritten
			return "", nil
		}
		return "new", nil
	}}
	defer c.Close()
	for range calls {
		done.Go(func() {
			if _, err := c.Status(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
	done.Wait()
}

// Guarantee: credentials.
func TestRenewToken_batch(t *testing.T) {
	for _, isStarted := range []bool{false, true} {
		url := startServer(t, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			switch {
			case r.Header.Get("Authorization") == "Bearer new":
				fmt.Fprintf(w, `{"line":1,"id":"%s","state":"queued"}`+"\n", jobs.ID{1})
			case isStarted:
				fmt.Fprintf(w, `{"line":1,"error":{"status":401,"code":%q}}`+"\n", jobs.CodeAuth)
			default:
				writeProblem(w, http.StatusUnauthorized, jobs.CodeAuth)
			}
		})
		c := &client.Client{URLs: []string{url}, Token: "old", RenewToken: func() (string, error) { return "new", nil }}
		defer c.Close()
		for s, err := range c.Batch(t.Context(), slices.Values([]client.Submission{{Task: &client.Task{Kind: "k"}}}), jobs.AckDefault) {
			if err != nil || s.Err != nil {
				t.Errorf("started %v: %v, %v", isStarted, err, s.Err)
			}
		}
	}
}

func TestOldNode_orderDoesNotMatter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const old, current = "http://old:1", "http://current:1"
		nodes := inProcess{
			"old:1":     http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { writeProblem(w, http.StatusNotFound, jobs.CodeNoRoute) }),
			"current:1": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") }),
		}

		for _, urls := range [][]string{{old, current}, {current, old}, {old}} {
			c := &client.Client{URLs: urls, HTTP: &http.Client{Transport: nodes}}
			defer c.Close()
			works := len(urls) == 2
			if _, err := c.Programs(t.Context()); (err == nil) != works {
				t.Errorf("Programs at %v: %v", urls, err)
			}
		}
	})
}
