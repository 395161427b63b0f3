package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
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
	"workmanager/web/server/admission"
)

const testChannel = "/v1/channels/c"

type channelPage struct {
	Now      int64
	Cursor   string
	Messages []channelMessage
}

func (p channelPage) ids() string {
	var ids []string
	for _, m := range p.Messages {
		ids = append(ids, m.ID)
	}
	return strings.Join(ids, " ")
}

func postChannel(s *Server, token, path, body string) *httptest.ResponseRecorder {
	return callAs(s, here, token, "POST", path, body, "Content-Type", "application/json")
}

func mustPublish(t *testing.T, s *Server, token, id, data string) {
	t.Helper()
	w := postChannel(s, token, testChannel, `{"messages":[{"id":"`+id+`","data":"`+data+`"}]}`)
	if w.Code != 200 || w.Body.String() != "{}\n" {
		t.Errorf("publish %s: %d %s", id, w.Code, w.Body)
	}
}

func mustReadChannel(t *testing.T, s *Server, token, query string) (page channelPage) {
	t.Helper()
	w := callAs(s, here, token, "GET", testChannel+query, "")
	if err := json.Unmarshal(w.Body.Bytes(), &page); w.Code != 200 || err != nil || page.Messages == nil {
		t.Errorf("read %s: %d %.200s, %v", query, w.Code, w.Body, err)
	}
	return page
}

// queryPair is a Pair whose queries are served by a function.
type queryPair struct {
	noPeer
	serve queryHandler
}

func (queryPair) Paired() bool { return true }

func (p queryPair) Query(ctx context.Context, _, arg string) (io.ReadCloser, error) {
	return p.serve(ctx, arg)
}

func newPairedServer(serve queryHandler) *Server {
	cfg := guardedConfig(nil, io.Discard)
	cfg.Pair, cfg.Shared = queryPair{serve: serve}, true
	return NewWithStubs(cfg)
}

// Guarantee: credentials.
func TestChannel_isForwardedOnceAndOnlyItsOwnerReadsIt(t *testing.T) {
	b := newPairedServer(func(context.Context, string) (io.ReadCloser, error) {
		t.Error("a message was forwarded twice")
		return nil, io.EOF
	})
	a := newPairedServer(b.Queries()[channelTopic])
	owners := map[string]string{"client/alice": "alice", "client/bob": "bob", "operator/alice": "operator"}
	for token, id := range owners {
		mustPublish(t, a, token, id, `<\"é\n`)
	}
	for _, s := range []*Server{a, b} {
		for token, id := range owners {
			if page := mustReadChannel(t, s, token, "?after=0"); page.ids() != id || page.Messages[0].Data != "<\"é\n" {
				t.Errorf("%s reads %+v", token, page)
			}
		}
	}
}

func TestChannel_pollEndsAtAMessageATimeoutOrAStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guarded(nil, io.Discard)
		mustPublish(t, s, "client/ci", "earlier", "")
		var cursor string
		poll := func(query, want string, duration time.Duration) {
			t.Helper()
			began := time.Now()
			page := mustReadChannel(t, s, "client/ci", "?as=w1&wait=5s"+query)
			if page.ids() != want || time.Since(began) != duration || page.Now != time.Now().UnixMicro() {
				t.Errorf("got %q after %v, want %q after %v", page.ids(), time.Since(began), want, duration)
			}
			cursor = page.Cursor
		}
		publishAfter := func(delay time.Duration, to string) {
			time.AfterFunc(delay, func() {
				postChannel(s, "client/ci", testChannel, fmt.Sprintf(`{"messages":[{"id":%q,"to":[%[1]q]}]}`, to))
			})
		}
		poll("", "", 0)
		publishAfter(time.Second, "w2")
		publishAfter(2*time.Second, "w1")
		poll("&after="+cursor, "w1", 2*time.Second)
		poll("&after="+cursor, "", 5*time.Second)
		time.AfterFunc(time.Second, s.Stop)
		poll("&after="+cursor, "", time.Second)
		poll("&after="+cursor, "", 0)
	})
}

func TestChannel_pageHasAtLeastOneMessage(t *testing.T) {
	s := guarded(nil, io.Discard)
	// An invalid byte becomes three, so the last message is the largest possible.
	for i, data := range []string{"", strings.Repeat("x", 200<<10), strings.Repeat("x", 200<<10), strings.Repeat("\xff", maxPublishBody-40)} {
		mustPublish(t, s, "client/ci", fmt.Sprint(i), data)
	}
	page := channelPage{Cursor: "0"}
	for _, want := range []string{"0 1", "2", "3", ""} {
		if page = mustReadChannel(t, s, "client/ci", "?after="+page.Cursor); page.ids() != want {
			t.Errorf("got %q, want %q", page.ids(), want)
		}
	}
}

func TestChannel_invalidRequestIsRefused(t *testing.T) {
	s := guarded(nil, io.Discard)
	second := func(message string) string { return `{"messages":[{"id":"valid"},` + message + `]}` }
	long := strings.Repeat("x", maxAddressBytes+1)
	for body, want := range map[string]int{
		`{`: 400, `{}`: 422, `{"messages":[]}`: 422,
		second(`null`):                              422,
		second(`{"id":"a b"}`):                      422,
		second(`{"id":"a","data":1}`):               422,
		second(`{"id":"a","colour":1}`):             422,
		second(`{"id":"a","to":[""]}`):              422,
		second(`{"id":"a","to":["` + long + `"]}`):  422,
		second(strings.Repeat(" ", maxPublishBody)): 413,

		second(strings.Repeat(`{"id":"a"},`, 999) + `{"id":"a"}`):           422,
		second(`{"id":"a","to":[` + strings.Repeat(`"a",`, 1000) + `"a"]}`): 422,
	} {
		if w := postChannel(s, "client/ci", testChannel, body); w.Code != want {
			t.Errorf("%.80s: %d %s, want %d", body, w.Code, w.Body, want)
		}
	}
	if w := postChannel(s, "client/ci", testChannel+long[:64], second(`{"id":"a"}`)); w.Code != 422 {
		t.Errorf("a long name: %d %s", w.Code, w.Body)
	}
	for _, suffix := range []string{"@", "?after=", "?after=1,x", "?as=", "?as=" + long, "?wait=soon"} {
		if w := callAs(s, here, "client/ci", "GET", testChannel+suffix, ""); w.Code != 422 {
			t.Errorf("%s: %d %s", suffix, w.Code, w.Body)
		}
	}
	if ids := mustReadChannel(t, s, "client/ci", "?after=0").ids(); ids != "" {
		t.Errorf("refused requests stored %q", ids)
	}
}

func TestChannel_pollsLeaveTheLongPollsOfJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const waiters = 16
		s := guarded(func(l *jobs.Limits) { l.Waiters = waiters }, io.Discard)
		for range waiters / 2 / jobs.CallerShare {
			go mustReadChannel(t, s, "client/ci", "?after=0&wait=5s")
		}
		synctest.Wait()
		limited(t, callAs(s, here, "client/ci", "GET", testChannel+"?after=0&wait=5s", ""), "1", "long polls of channels")
		if _, err := s.gate.Acquire(t.Context(), admission.PlaceWait, waiters); err != nil {
			t.Error(err)
		}
		s.Stop()
	})
}

// checkJobMemoryIsFree checks that the client "ci" can reserve its whole share of the memory for jobs.
func checkJobMemoryIsFree(t *testing.T, s *Server) {
	t.Helper()
	began := time.Now()
	for size, count := range map[int64]int{admission.SmallBodyBytes: 64, 1 << 20: 32} {
		for range count {
			r := httptest.NewRequest("GET", "/", nil)
			r.Header.Set("Authorization", "Bearer client/ci")
			err := s.gate.Guard(users, admission.OtherTraffic, func(_ http.ResponseWriter, r *http.Request) error {
				a := s.gate.NewAllowance(r)
				t.Cleanup(a.Release)
				return errors.Join(a.ReserveBody(r.Context(), size), a.Reserve(r.Context(), size))
			})(httptest.NewRecorder(), r)
			if err != nil || time.Since(began) > 0 {
				t.Fatalf("%d bytes for jobs: %v after %v", size, err, time.Since(began))
			}
		}
	}
}

func TestChannel_slowReadersHoldBoundedMemoryAndNoneOfJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guarded(nil, io.Discard)
		for range 100 {
			c := newSlowClient()
			defer c.expire()
			r := httptest.NewRequest("GET", testChannel+"?after=0&wait=5s", nil)
			r.Header.Set("Authorization", "Bearer client/ci")
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go s.ServeHTTP(c, r.WithContext(ctx))
		}
		synctest.Wait()
		mustPublish(t, s, "client/ci", "large", strings.Repeat("x", 1000<<10))
		synctest.Wait()
		if n := s.BudgetInUse(); n < 1<<20 || n > 9<<20 {
			t.Errorf("the readers hold %d bytes, want a share of 8 MiB", n)
		}
		checkJobMemoryIsFree(t, s)
	})
}

func TestChannel_frozenPeerGetsFewCallsAndDelaysPublishersBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls atomic.Int64
		s := newPairedServer(func(ctx context.Context, _ string) (io.ReadCloser, error) {
			calls.Add(1)
			<-ctx.Done()
			return nil, ctx.Err()
		})
		const publishers = 3 * maxForwards
		var wg sync.WaitGroup
		began := time.Now()
		for range publishers {
			wg.Go(func() { mustPublish(t, s, "client/ci", "m", strings.Repeat("x", 8<<10)) })
		}
		synctest.Wait()
		if n := len(mustReadChannel(t, s, "client/ci", "?after=0").Messages); n != publishers || calls.Load() != maxForwards {
			t.Errorf("%d messages are readable during %d calls of the peer", n, calls.Load())
		}
		checkJobMemoryIsFree(t, s)
		wg.Wait()
		if time.Since(began) != forwardTimeout {
			t.Errorf("publishing took %v", time.Since(began))
		}
	})
}
