package client_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/web/client"
)

func TestBackoff_doublesUpToTheMaximumUnlessTheNodeAsks(t *testing.T) {
	for _, test := range []struct {
		status     int
		retryAfter string
		rounds     int
		want       time.Duration
	}{
		{http.StatusServiceUnavailable, "", 4, (1 + 2 + 4) * time.Second},
		{http.StatusServiceUnavailable, "", 100, (1 + 2 + 4 + 96*5) * time.Second},
		{http.StatusServiceUnavailable, "0", 4, 0},
		{http.StatusTooManyRequests, "9", 4, 3 * 9 * time.Second},
		{http.StatusBadGateway, "9", 4, (1 + 2 + 4) * time.Second},
		{http.StatusInternalServerError, "", 4, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			node := &record{f: func(_ int, w http.ResponseWriter, _ *http.Request) {
				refuse(w, test.status, jobs.CodeBusy, test.retryAfter)
			}}
			c := &client.Client{
				URLs: []string{"a", "b"}, HTTP: &http.Client{Transport: inProcess{"a": node, "b": node}},
				Rounds: test.rounds, WaitMin: time.Second, WaitMax: 5 * time.Second,
			}
			start := time.Now()
			if _, err := c.Status(t.Context()); jobs.CodeOf(err) != jobs.CodeBusy || time.Since(start) != test.want {
				t.Errorf("%+v: %v after %v", test, err, time.Since(start))
			}
		})
	}
}

func TestEnqueue_bodyFollowsARedirect(t *testing.T) {
	node := &record{f: func(n int, w http.ResponseWriter, r *http.Request) {
		if n == 1 {
			http.Redirect(w, r, "/moved", http.StatusTemporaryRedirect)
			return
		}
		accept(w)
	}}
	s := httptest.NewServer(node)
	defer s.Close()
	c := &client.Client{URLs: []string{s.URL}}
	defer c.Close()
	if _, err := enqueue(t, c, "hello"); err != nil || !slices.Equal(node.body, []string{"hello", "hello"}) {
		t.Errorf("Enqueue = %v with the bodies %q", err, node.body)
	}
}

func TestEnqueue_permanentErrorIsNotRetried(t *testing.T) {
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	s.StartTLS()
	defer s.Close()
	c := &client.Client{URLs: []string{s.URL}, WaitMin: time.Hour}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, _, err := c.Enqueue(ctx, client.Bytes([]byte("x")), 1, client.EnqueueOptions{})
	if !errors.Is(err, client.ErrUnreachable) || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("Enqueue = %v, want an error about the certificate", err)
	}
}

// The manual states these times.
func TestSubmit_retriesForItsRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for rounds, want := range map[int]time.Duration{0: 1500 * time.Millisecond, 12: 31300 * time.Millisecond} {
			c := &client.Client{URLs: []string{"a", "b"}, Rounds: rounds, HTTP: &http.Client{Transport: inProcess{}}}
			start := time.Now()
			_, err := c.Submit(t.Context(), client.Task{Kind: "k", Input: client.Bytes([]byte("x"))})
			if !errors.Is(err, client.ErrUnreachable) || time.Since(start) != want {
				t.Errorf("%d rounds: %v after %v, want ErrUnreachable after %v", rounds, err, time.Since(start), want)
			}
		}
	})
}

func TestStatus_redirectLoopIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := &record{f: func(_ int, w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "/login", http.StatusFound)
		}}
		c := &client.Client{URLs: []string{"a"}, HTTP: &http.Client{Transport: inProcess{"a": node}}}
		start := time.Now()
		if _, err := c.Status(t.Context()); !errors.Is(err, client.ErrUnreachable) || time.Since(start) != 0 {
			t.Errorf("Status = %v after %v, want ErrUnreachable at once", err, time.Since(start))
		}
	})
}
