package private

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
)

func TestLoopbackAddress(t *testing.T) {
	for text, want := range map[string]string{
		"8080": "127.0.0.1:8080", "LocalHost:0": "127.0.0.1:0", "127.0.0.2:1": "127.0.0.2:1", "[::1]:80": "[::1]:80",
		":81": "ssh -N -L 81:127.0.0.1:81 ", "0.0.0.0:0": "ssh -N -L 8080:", "[::]:81": "ssh -N -L", "192.0.2.1:81": "ssh -N -L", "example.com:81": "ssh -N -L",
		"": "HOST:PORT", "localhost": "HOST:PORT", "65536": "HOST:PORT",
	} {
		if addr, err := LoopbackAddress(text); err == nil && addr.String() != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, %v; want %q", text, addr, err, want)
		}
	}
}

// session is a client that has logged in to a dashboard.
type session struct {
	base   string
	cookie *http.Cookie
}

func (s *session) get(t *testing.T, path string) *http.Response {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, s.base+path, nil)
	jobstest.Check(t, err)
	if s.cookie != nil {
		r.AddCookie(s.cookie)
	}
	resp, err := http.DefaultTransport.RoundTrip(r)
	jobstest.Check(t, err)
	return resp
}

// serveDashboard serves d until the end of the test.
func serveDashboard(t *testing.T, d *Dashboard) *session {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	jobstest.Check(t, err)
	urls, ended := make(chan string, 2), make(chan error, 1)
	go func() { ended <- d.Serve(t.Context(), l, func(url string) { urls <- url }) }()
	t.Cleanup(func() { jobstest.Check(t, <-ended) })
	resp := new(session).get(t, <-urls)
	defer resp.Body.Close()
	return &session{base: "http://" + l.Addr().String() + resp.Header.Get("Location"), cookie: resp.Cookies()[0]}
}

// await repeats a GET until the response has the status and the text.
func (s *session) await(t *testing.T, path string, status int, text string) {
	t.Helper()
	for end := time.Now().Add(2 * time.Minute); ; time.Sleep(time.Millisecond) {
		resp := s.get(t, path)
		body, err := io.ReadAll(resp.Body)
		jobstest.Check(t, errors.Join(err, resp.Body.Close()))
		if resp.StatusCode == status && strings.Contains(string(body), text) {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("GET %s: status %d, want %d and %q in %s", path, resp.StatusCode, status, text, body)
		}
	}
}

// openEvents returns the event stream after the first event.
func (s *session) openEvents(t *testing.T) io.ReadCloser {
	t.Helper()
	resp := s.get(t, "v1/events")
	for lines := bufio.NewScanner(resp.Body); lines.Text() != "event: status"; {
		if !lines.Scan() {
			t.Fatalf("status %d, and no event: %v", resp.StatusCode, lines.Err())
		}
	}
	return resp.Body
}

func TestDashboard_followsTheNodeAndReleasesItWhenIdle(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	run, own, otherHost := newProcess(t, dir, "a"), newProcess(t, dir, "a"), newProcess(t, dir, "b")
	d := NewDashboard(own.Node)
	d.idleInterval, d.connectTimeout = 20*time.Millisecond, time.Minute
	s := serveDashboard(t, d)
	if Exists(dir) {
		t.Error("the dashboard has started the node without a request")
	}
	job, err := run.submit(t.Context())
	jobstest.Check(t, err)
	s.await(t, "", http.StatusOK, "<title>workmanager</title>")

	events := s.openEvents(t)
	run.Close()
	io.Copy(io.Discard, events) // ends with the run's node
	events.Close()
	events = s.openEvents(t) // the dashboard hosts
	s.await(t, "v1/jobs", http.StatusOK, job.ID.String())
	run = newProcess(t, dir, "a")
	jobstest.Check(t, <-run.submitAsync(t))
	run.Close()

	own.Suspend()
	events.Close()
	jobstest.Check(t, own.Resume(t.Context())) // takes the directory without a request
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	job, err = otherHost.submit(ctx)
	jobstest.Check(t, err)
	otherHost.Close()
	s.await(t, "v1/jobs", http.StatusOK, job.ID.String())

	own.release()
	jobstest.Check(t, os.RemoveAll(dir))
	s.await(t, "v1/jobs", http.StatusOK, `"jobs":[]`)
}

func TestDashboard_namesTheHostThatHasTheDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	own, otherHost := newProcess(t, dir, "a"), newProcess(t, dir, "b")
	jobstest.Check(t, otherHost.Start(t.Context()))
	d := NewDashboard(own.Node)
	d.connectTimeout = noticeAfter + 2*ownerPoll
	s := serveDashboard(t, d)
	s.await(t, "v1/runs", http.StatusServiceUnavailable, " on b: only one host")
	otherHost.Close()
	s.await(t, "v1/runs", http.StatusOK, `"runs":[]`)
}
