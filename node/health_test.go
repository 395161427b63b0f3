package node

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/store/dbtest"
)

// On a busy machine, a shutdown may take longer than a node allows.
func init() { drainTimeout = time.Minute }

// openNode creates a node that does not run. The tests of this package cannot import nodetest.
func openNode(t testing.TB, parts Parts, change func(*Config)) *Node {
	t.Helper()
	cfg := Default()
	cfg.Listen, cfg.Gossip, cfg.DataDir, cfg.Workers = "127.0.0.1:0", "", dbtest.Dir(t), 0
	if change != nil {
		change(&cfg)
	}
	n, err := New(cfg, parts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		n.listener.Close()
		n.debug.close()
		n.store.Close()
	})
	return n
}

// TestHealthz: if a loop hangs, the answer names it.
//
// Guarantee: hung-nodes.
func TestHealthz(t *testing.T) {
	now := time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
	n := openNode(t, Parts{Now: func() time.Time { return now }}, nil)
	ask := func() (int, string) {
		w := httptest.NewRecorder()
		n.Handler().ServeHTTP(w, httptest.NewRequest("GET", "http://localhost/healthz", nil))
		return w.Code, w.Body.String()
	}
	if code, text := ask(); code != http.StatusOK {
		t.Errorf("before its first step: %d %s", code, text)
	}
	at := now
	n.lastQueueStep = func() time.Time { return at }
	now = now.Add(maxStepGap)
	if code, text := ask(); code != http.StatusOK {
		t.Errorf("%s after a step: %d %s", maxStepGap, code, text)
	}
	now = now.Add(time.Second)
	if code, text := ask(); code != http.StatusServiceUnavailable || !strings.Contains(text, "the queue loop has not run for 46s") {
		t.Errorf("%s after a step: %d %s, want 503 and why", maxStepGap+time.Second, code, text)
	}
}

// TestNotify: the service manager gets READY once, the state when it has changed, and the
// watchdog signal only while the node works.
//
// Guarantee: hung-nodes.
func TestNotify(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var sent []string // guarded by mu
		n := openNode(t, Parts{Watchdog: 6 * time.Second, Notify: func(s string) error {
			mu.Lock()
			defer mu.Unlock()
			sent = append(sent, s)
			return errors.New("it does not listen") // the node must run on
		}}, nil)
		lastQueueStep := time.Now()
		n.lastQueueStep = func() time.Time { return lastQueueStep }
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- n.notify(ctx) }()
		look := func(wait time.Duration) string {
			time.Sleep(wait)
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			all := strings.Join(sent, "|")
			sent = nil
			return all
		}
		if got, want := look(0), "READY=1\nWATCHDOG=1\nSTATUS=Nothing queued"; !strings.HasPrefix(got, want) {
			t.Errorf("at first: %q, want %q", got, want)
		}
		if got, want := look(4*time.Second), "WATCHDOG=1\n|WATCHDOG=1\n"; got != want {
			t.Errorf("in 4 s: %q, want %q", got, want)
		}
		id, err := n.newID(t.Context(), "")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n.store.JobTable.Enqueue(t.Context(), []jobs.Job{{ID: id, V1: jobs.Value{1}, Iterations: 5}}); err != nil {
			t.Fatal(err)
		}
		if got := look(2 * time.Second); !strings.Contains(got, "STATUS=") || !strings.Contains(got, "1 job") {
			t.Errorf("with a job: %q", got)
		}
		look(maxStepGap) // the loop hangs
		if got := look(10 * time.Second); strings.Contains(got, "WATCHDOG") || !strings.Contains(got, "STATUS=the queue loop has not run") {
			t.Errorf("with a loop that hangs: %q, want no watchdog signal", got)
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
		n.notifyStopping()
		if got := look(0); !strings.HasPrefix(got, "STOPPING=1\n") {
			t.Errorf("at the end: %q", got)
		}
	})
}

// slowLog is a log in which the line about the end of the migration to schema 10 takes 12 s.
type slowLog struct{}

func (slowLog) Write(line []byte) (int, error) {
	if strings.Contains(string(line), `"migration step done" step="schema 10"`) {
		time.Sleep(12 * time.Second)
	}
	return len(line), nil
}

func TestNew_extendsTimeoutWhileTheStoreOpens(t *testing.T) {
	openNode(t, Parts{}, nil) // the first store configures SQLite's locks, which must precede sql.Open
	schema9, err := os.ReadFile(jobstest.Path("jobs/store/testdata/v9.sql"))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	db, err := sql.Open("sqlite", filepath.Join(dir, "workmanager.db"))
	if err != nil {
		t.Fatal(err)
	}
	_, err = db.Exec(string(schema9) + "UPDATE meta SET v = 'a' WHERE k = 'node'")
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	const extend = "EXTEND_TIMEOUT_USEC=90000000"
	for _, c := range []struct {
		name, dir string
		delay     time.Duration // of the first reading of the clock
		want      []string
	}{
		{"new database", t.TempDir(), 0, nil},
		{"schema 9", dir, 0, []string{"0s STATUS=Migrating the database.", "5s " + extend, "10s " + extend}},
		{"migrated", dir, 0, nil},
		{"slow start", dir, 7 * time.Second, []string{"5s " + extend}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex // guards sent
			var sent []string
			began := time.Now()
			parts := Parts{Log: slog.New(slog.NewTextHandler(slowLog{}, nil)), Notify: func(state string) error {
				mu.Lock()
				defer mu.Unlock()
				sent = append(sent, time.Since(began).String()+" "+state)
				return nil
			}}
			stall := sync.OnceFunc(func() { time.Sleep(c.delay) })
			parts.Now = func() time.Time {
				stall()
				return time.Now()
			}
			openNode(t, parts, func(cfg *Config) { cfg.Name, cfg.DataDir = "a", c.dir })
			time.Sleep(time.Minute)
			if !slices.Equal(sent, c.want) {
				t.Errorf("%s: sent %q, want %q", c.name, sent, c.want)
			}
		})
	}
}

func TestRun_failedServiceStopsTheNode(t *testing.T) {
	n := openNode(t, Parts{}, func(c *Config) { c.DebugListen = "127.0.0.1:0" })
	n.debug.listener.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	err := n.Run(ctx)
	if ctx.Err() != nil {
		t.Error("the node kept running without the service")
	}
	if !errors.Is(err, net.ErrClosed) {
		t.Errorf("Run() = %v, want the service's error", err)
	}
}

func TestDebugListen(t *testing.T) {
	for _, addr := range []string{"0.0.0.0:6060", ":6060", "10.0.0.1:6060", "localhost:6060", "6060", "[::]:6060", "example.org:1"} {
		cfg := Default()
		cfg.DebugListen = addr
		if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "--debug-listen") {
			t.Errorf("--debug-listen %s: %v, want a refusal", addr, err)
		}
	}
	n := openNode(t, Parts{}, func(c *Config) { c.DebugListen = "127.0.0.1:0" })
	ended := make(chan error, 1)
	go func() { ended <- n.debug.run() }()
	url := "http://" + n.debug.listener.Addr().String()
	ask := func(path, host string) int {
		r, err := http.NewRequestWithContext(t.Context(), "GET", url+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		if host != "" {
			r.Host = host
		}
		res, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
		return res.StatusCode
	}
	if got := ask("/debug/pprof/goroutine?debug=1", ""); got != http.StatusOK {
		t.Errorf("goroutines: %d", got)
	}
	if got := ask("/debug/pprof/heap", "rebound.example.org"); got != http.StatusForbidden {
		t.Errorf("from a page of another name: %d, want 403", got)
	}
	if got := ask("/status", ""); got != http.StatusNotFound {
		t.Errorf("the API there: %d, want 404", got)
	}
	w := httptest.NewRecorder()
	n.Handler().ServeHTTP(w, httptest.NewRequest("GET", "http://localhost/debug/pprof/", nil))
	if w.Code != http.StatusNotFound {
		t.Errorf("profiles at the API: %d, want 404", w.Code)
	}
	n.debug.close()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
