package integration

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/node/tests/nodetest"
	"workmanager/web/api"
	"workmanager/web/client"
)

// waitScene is a node in virtual time, with a client whose requests can be counted and intercepted.
type waitScene struct {
	t *testing.T
	c *client.Client
	// other is a client that shares nothing with c.
	other *client.Client
	next  http.RoundTripper

	// intercept returns a response or an error in place of the node's, or neither.
	intercept atomic.Pointer[func(*http.Request) (*http.Response, error)]
	watches   atomic.Int64

	mu         sync.Mutex // guards the rest
	open, most int        // concurrent requests
}

func inWaitScene(t *testing.T, test func(*testing.T, *waitScene)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, transport := nodetest.StartVirtual(t, func(cfg *node.Config) { cfg.Workers = 1 })
		s := &waitScene{t: t, next: transport}
		s.c = &client.Client{URLs: []string{"http://" + n.Addr()}, HTTP: &http.Client{Transport: s}}
		s.other = &client.Client{URLs: s.c.URLs, HTTP: &http.Client{Transport: transport}}
		test(t, s)
	})
}

func isWatch(r *http.Request) bool { return r.URL.Path == "/v1/watch" }

func (s *waitScene) RoundTrip(r *http.Request) (*http.Response, error) {
	s.count(1)
	defer s.count(-1)
	if isWatch(r) {
		s.watches.Add(1)
	}
	if intercept := s.intercept.Load(); intercept != nil {
		if resp, err := (*intercept)(r); resp != nil || err != nil {
			return resp, err
		}
	}
	return s.next.RoundTrip(r)
}

func (s *waitScene) count(by int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open += by
	s.most = max(s.most, s.open)
}

// refuse answers the requests that match with a problem.
func (s *waitScene) refuse(status int, code jobs.Code, matches func(*http.Request) bool) {
	s.intercept.Store(new(func(r *http.Request) (*http.Response, error) {
		if !matches(r) {
			return nil, nil
		}
		w := httptest.NewRecorder()
		w.Header().Set("Content-Type", api.MediaProblem)
		w.WriteHeader(status)
		_, _ = w.WriteString(`{"code":"` + string(code) + `"}`)
		resp := w.Result()
		resp.Request = r
		return resp, nil
	}))
}

func (s *waitScene) submit(kind string) jobs.ID {
	return jobstest.Must(s.other.Submit(s.t.Context(), client.Task{Kind: kind})).ID
}

// work runs one job of a kind, which ends with err or the output "out".
func (s *waitScene) work(kind string, err error) {
	jobstest.Must(s.other.Work(s.t.Context(), kind, client.WorkOptions{}, func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
		return strings.NewReader("out"), err
	}))
}

// gatherTime is how long a wait takes to join a shared request.
const gatherTime = time.Millisecond

// waitResult is how a wait has ended.
type waitResult struct {
	jobs.View
	err error
	at  time.Time
}

// startWaits starts count waits for a job. Those that are left at the end of the test are cancelled.
func (s *waitScene) startWaits(ctx context.Context, id jobs.ID, count int, wait time.Duration) <-chan waitResult {
	results := make(chan waitResult, count)
	var waits sync.WaitGroup
	for range count {
		waits.Go(func() {
			v, err := s.c.Job(ctx, id, wait)
			results <- waitResult{v, err, time.Now()}
		})
	}
	s.t.Cleanup(waits.Wait)
	time.Sleep(gatherTime)
	synctest.Wait()
	return results
}

// crowd starts count waits that never end.
func (s *waitScene) crowd(count int) { s.startWaits(s.t.Context(), s.submit("idle"), count, time.Hour) }

// Guarantee: applications.
func TestJob_thousandsOfWaitsShareFewConnections(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		const count = 3000
		id := s.submit("k")
		results := s.startWaits(t.Context(), id, count, time.Hour)
		time.Sleep(6 * time.Second) // each poll has been repeated

		s.work("k", nil)
		ended := time.Now()
		for range count {
			if r := <-results; r.err != nil || !isCompleted(r.View) || r.at.Sub(ended) > 400*time.Millisecond {
				t.Fatalf("got %v, %v after %v", r.State(), r.err, r.at.Sub(ended))
			}
		}
		if s.most > 7 {
			t.Errorf("%d concurrent requests, want a wait's own, one for each 1,000, and 3 more", s.most)
		}
	})
}

func TestJob_onlyWaitHasARequestOfItsOwn(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		results := s.startWaits(t.Context(), s.submit("k"), 1, time.Hour)
		time.Sleep(12 * time.Second)
		s.work("k", nil)
		if r := <-results; !isCompleted(r.View) || s.watches.Load() > 0 {
			t.Errorf("got %v, %v after %d shared requests", r.State(), r.err, s.watches.Load())
		}
	})
}

func TestJob_waitsThatBeginOneByOneEndUpInFewLongPolls(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		for range 20 {
			s.crowd(1)
			time.Sleep(10 * time.Millisecond)
		}
		id, start := s.submit("k"), time.Now()
		s.work("k", nil)
		if r := <-s.startWaits(t.Context(), id, 1, time.Hour); !isCompleted(r.View) || r.at.Sub(start) > 110*time.Millisecond {
			t.Errorf("with a full pool: got %v, %v after %v", r.State(), r.err, r.at.Sub(start))
		}

		time.Sleep(10 * time.Second)
		s.watches.Store(0)
		time.Sleep(time.Minute)
		if got := s.watches.Load(); got > 2*12 {
			t.Errorf("%d requests in an idle minute, want at most two polls of 5 s", got)
		}
	})
}

func TestJob_pollsLeftByThousandsOfWaitsDelayNoNewWait(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		idle, id := s.submit("idle"), s.submit("k")
		s.work("k", nil)
		for range 3 { // a wait's own request, and two long polls
			s.crowd(1)
		}

		// A third long poll starts among 1,000 waits, and one of its own waits outlasts the others.
		var last sync.WaitGroup
		t.Cleanup(last.Wait)
		last.Go(func() { _, _ = s.c.Job(t.Context(), idle, time.Hour) })
		ctx, cancel := context.WithCancel(t.Context())
		s.startWaits(ctx, idle, api.MaxWatches-1, time.Hour)
		cancel()
		synctest.Wait()

		start := time.Now()
		if r := <-s.startWaits(t.Context(), id, 1, time.Hour); !isCompleted(r.View) || r.at.Sub(start) > 110*time.Millisecond {
			t.Errorf("got %v, %v after %v", r.State(), r.err, r.at.Sub(start))
		}
	})
}

func TestJob_silentWatchesAreRepeatedAtAPace(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.crowd(2)
		s.intercept.Store(new(func(r *http.Request) (*http.Response, error) {
			if !isWatch(r) {
				return nil, nil
			}
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(`{"news":[]}`)), Request: r}, nil
		}))
		s.crowd(3000)
		time.Sleep(3 * time.Second)
		if got := s.watches.Load(); got < 25 || got > 40 {
			t.Errorf("%d requests, want about 30 for 10,000 watches a second", got)
		}
	})
}

func TestJob_pollEndsWithItsLastWait(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		ctx, cancel := context.WithCancel(t.Context())
		s.startWaits(ctx, s.submit("k"), 10, time.Hour)
		cancel()
		synctest.Wait()
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.open != 0 {
			t.Errorf("%d requests are still open", s.open)
		}
	})
}

func TestJob_fewWaitsAreNotDelayed(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.crowd(31)
		id := s.submit("k")
		results := s.startWaits(t.Context(), id, 1, time.Hour)
		time.Sleep(7050 * time.Millisecond)

		s.work("k", nil)
		ended := time.Now()
		if r := <-results; !isCompleted(r.View) || r.at.After(ended) {
			t.Errorf("got %v, %v after %v", r.State(), r.err, r.at.Sub(ended))
		}
	})
}

func TestJob_sharedWaitSeesEveryEndPromptly(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		ctx := t.Context()
		s.crowd(500)
		check := func(what string, id jobs.ID, end func()) {
			results := s.startWaits(ctx, id, 1, time.Hour)
			end()
			want := jobstest.Must(s.other.Job(ctx, id, time.Hour))
			ended := time.Now()

			r := <-results
			isEqual := r.Rank == want.Rank && r.Purged == want.Purged && r.Err == want.Err && r.Result == want.Result
			if r.err != nil || !isEqual || r.at.Sub(ended) > 110*time.Millisecond {
				t.Errorf("%s: got %+v, %v after %v, want %+v", what, r.View, r.err, r.at.Sub(ended), want)
			}
		}

		check("completed", s.submit("k"), func() { s.work("k", nil) })
		check("failed", s.submit("k"), func() { s.work("k", client.Permanent(errors.New("no"))) })
		for what, purge := range map[string]bool{"cancelled": false, "purged": true} {
			id := s.submit("k")
			check(what, id, func() { jobstest.Must(s.other.Cancel(ctx, id, purge, jobs.AckDefault)) })
		}
		hash, _, err := s.other.Enqueue(ctx, client.Bytes([]byte("x")), 5, client.EnqueueOptions{})
		jobstest.Check(t, err)
		check("hash job", hash, func() {})

		start := time.Now()
		if r := <-s.startWaits(ctx, jobs.ID{1}, 1, time.Hour); jobs.CodeOf(r.err) != jobs.CodeNotFound || r.at.Sub(start) > 110*time.Millisecond {
			t.Errorf("unknown: got %v after %v", r.err, r.at.Sub(start))
		}
	})
}

func TestJob_timeoutAndCancellationApplyAmongOtherWaits(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.crowd(100)
		id, start := s.submit("k"), time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		expiring := s.startWaits(t.Context(), id, 100, time.Second)
		cancelled := s.startWaits(ctx, id, 100, time.Hour)

		for range 100 {
			if r := <-expiring; r.err != nil || r.ID != id || r.Ended() || r.at.Sub(start) != time.Second {
				t.Fatalf("got %v, %v after %v, want the open job after 1s", r.State(), r.err, r.at.Sub(start))
			}
			if r := <-cancelled; !errors.Is(r.err, context.DeadlineExceeded) || r.at.Sub(start) != 2*time.Second {
				t.Fatalf("got %v after %v, want the context's error after 2s", r.err, r.at.Sub(start))
			}
		}
	})
}

func TestJob_asksAloneAfterItsWatchIsRefused(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.refuse(http.StatusTooManyRequests, jobs.CodeBusy, isWatch)
		s.crowd(100)
		id := s.submit("k")
		results := s.startWaits(t.Context(), id, 100, time.Hour)
		s.work("k", nil)

		for range 100 {
			if r := <-results; r.err != nil || !isCompleted(r.View) {
				t.Fatalf("got %v, %v", r.State(), r.err)
			}
		}
		if last, err := s.follow(id); err != nil || !last.Ended {
			t.Errorf("Follow: got %+v, %v", last, err)
		}
	})
}

func TestErrOldNode_isReturnedForEveryMissingRoute(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		for status, code := range map[int]jobs.Code{http.StatusNotFound: jobs.CodeNoRoute, http.StatusMethodNotAllowed: jobs.CodeMethod} {
			s.refuse(status, code, func(*http.Request) bool { return true })
			_, explainErr := s.c.Explain(t.Context(), jobs.ID{1})
			_, followErr := s.follow(jobs.ID{1})
			if !errors.Is(explainErr, client.ErrOldNode) || !errors.Is(followErr, client.ErrOldNode) {
				t.Errorf("%d: got %v and %v", status, explainErr, followErr)
			}
		}
	})
}

func TestErrOldNode_wrongURLKeepsTheNodesError(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		wrong := &client.Client{URLs: []string{s.c.URLs[0] + "/v1"}, HTTP: s.c.HTTP}
		_, err := wrong.Status(t.Context())
		if jobs.CodeOf(err) != jobs.CodeNoRoute || err.Error() != "/v1/v1/status: no such route" {
			t.Errorf("got %q with the code %q", err, jobs.CodeOf(err))
		}
	})
}

// follow returns the last update of a job's text.
func (s *waitScene) follow(id jobs.ID) (last client.TextUpdate, err error) {
	for last, err = range s.c.Follow(s.t.Context(), id) {
	}
	return last, err
}

func TestJob_refusalReachesEachSharedCall(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.crowd(2)
		if _, err := s.follow(jobs.ID{1}); jobs.CodeOf(err) != jobs.CodeNotFound {
			t.Errorf("Follow of an unknown job: got %v", err)
		}

		id := s.submit("k")
		s.refuse(http.StatusForbidden, jobs.CodeForbidden, func(*http.Request) bool { return true })
		_, waitErr := s.c.Job(t.Context(), id, time.Hour)
		_, followErr := s.follow(id)
		if jobs.CodeOf(waitErr) != jobs.CodeForbidden || jobs.CodeOf(followErr) != jobs.CodeForbidden {
			t.Errorf("with a token that may not read: got %v and %v", waitErr, followErr)
		}
	})
}

func TestJob_outageFailsTheWaitsTogether(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.intercept.Store(new(func(*http.Request) (*http.Response, error) { return nil, errors.New("connection refused") }))
		start := time.Now()
		results := s.startWaits(t.Context(), jobs.ID{1}, 500, time.Hour)
		for range 500 {
			if r := <-results; !errors.Is(r.err, client.ErrUnreachable) || r.at.Sub(start).Truncate(10*time.Millisecond) != 1500*time.Millisecond {
				t.Fatalf("got %v after %v, want an outage after the usual retries", r.err, r.at.Sub(start))
			}
		}
	})
}

// A node gives that answer for a job that it lacks, while its peer is down.
func TestJob_unavailableJobsFailNoOtherWait(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		missing, id := jobs.ID{1}, s.submit("k")
		s.refuse(http.StatusServiceUnavailable, jobs.CodeUnavailable, func(r *http.Request) bool {
			return isWatch(r) || strings.HasSuffix(r.URL.Path, missing.String())
		})
		s.work("k", nil)

		s.startWaits(t.Context(), missing, 32, time.Hour)
		if r := <-s.startWaits(t.Context(), id, 1, time.Hour); r.err != nil {
			t.Error(r.err)
		}
	})
}

func TestOutput_blockedWritersHoldUpNoOtherDownload(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		id := s.submit("k")
		s.work("k", nil)
		var downloads sync.WaitGroup
		defer downloads.Wait()
		for range 32 {
			unread, blocked := io.Pipe()
			defer unread.Close()
			downloads.Go(func() { _ = s.c.Output(t.Context(), id, blocked) })
		}
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		jobstest.Check(t, s.c.Output(ctx, id, io.Discard))
	})
}

func TestRun_outlastsALimitOnPolls(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.refuse(http.StatusTooManyRequests, jobs.CodeLimited, func(r *http.Request) bool { return r.URL.Query().Has("wait") })
		result := make(chan error)
		go func() {
			_, err := s.c.Run(t.Context(), client.Task{Kind: "k"}, io.Discard)
			result <- err
		}()

		time.Sleep(20 * time.Second)
		s.work("k", nil)
		s.intercept.Store(nil)
		jobstest.Check(t, <-result)
	})
}
