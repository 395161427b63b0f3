package server

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/web/api"
	"workmanager/web/server/admission"
)

// Limits of package admission, which its errors name.
const (
	largeBodiesShare = 32 << 20
	stallTimeout     = 4 * time.Second
)

// slowClient is the connection of a client that sends nothing and reads nothing until a deadline passes.
type slowClient struct {
	*httptest.ResponseRecorder
	expired chan struct{}
	expire  func()
}

func newSlowClient() *slowClient {
	c := &slowClient{ResponseRecorder: httptest.NewRecorder(), expired: make(chan struct{})}
	c.expire = sync.OnceFunc(func() { close(c.expired) })
	return c
}

func (c *slowClient) Read([]byte) (int, error) {
	<-c.expired
	return 0, os.ErrDeadlineExceeded
}

func (c *slowClient) Write(p []byte) (int, error) {
	if len(p) < admission.StallBytes {
		return c.ResponseRecorder.Write(p)
	}
	return c.Read(nil)
}

func (c *slowClient) SetReadDeadline(at time.Time) error {
	if !at.IsZero() && at.Before(time.Now()) {
		c.expire()
	}
	return nil
}

func (c *slowClient) SetWriteDeadline(at time.Time) error { return c.SetReadDeadline(at) }

// steadyBody sends blanks at a rate that is slow, but no stall.
type steadyBody struct{ end <-chan struct{} }

func (b steadyBody) Read(p []byte) (int, error) {
	select {
	case <-b.end:
		return 0, io.ErrUnexpectedEOF
	case <-time.After(time.Second):
		return copy(p, strings.Repeat(" ", admission.StallBytes)), nil
	}
}

func postReport(s *Server, w http.ResponseWriter, worker string, body io.Reader, length int64) {
	r := httptest.NewRequest("POST", "/worker/report", body)
	r.RemoteAddr, r.ContentLength = here, length
	r.Header.Set("Authorization", "Bearer enrolled/"+worker)
	r.Header.Set("Content-Type", "application/json")
	s.ServeHTTP(w, r)
}

// postBlanks sends a report that gets 400 once it has been read.
func postBlanks(s *Server, worker string, length int) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	postReport(s, w, worker, strings.NewReader(strings.Repeat(" ", length)), int64(length))
	return w
}

// BudgetInUse returns the bytes and claims that requests hold or wait for.
func (s *Server) BudgetInUse() int64 {
	bytes, entries := s.gate.MemoryInUse()
	return bytes + int64(entries)
}

func checkReleased(t *testing.T, s *Server) {
	t.Helper()
	synctest.Wait()
	if n := s.BudgetInUse(); n != 0 {
		t.Errorf("%d bytes were not released", n)
	}
}

func TestBudget_callerAtItsShareDelaysNobodyElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guarded(nil, io.Discard)
		end := make(chan struct{})
		fillShare := func(worker string) {
			for range 4 {
				go postReport(s, httptest.NewRecorder(), worker, steadyBody{end}, largeBodiesShare/4)
			}
			synctest.Wait()
		}
		fillShare("w1")
		limited(t, postBlanks(s, "w1", 1<<20), "1", `"w1"`, "32 MiB of memory for large request bodies", "per caller")
		began := time.Now()
		if w := postBlanks(s, "w1", maxRenewalsBody); w.Code != 400 || time.Since(began) > 0 {
			t.Errorf("a small body of the same caller: %d after %v", w.Code, time.Since(began))
		}
		if w := postBlanks(s, "w2", maxReportBody); w.Code != 400 || time.Since(began) > 0 {
			t.Errorf("another caller at the same address: %d after %v", w.Code, time.Since(began))
		}
		for _, worker := range []string{"w2", "w3", "w4"} {
			fillShare(worker)
		}
		if w := postBlanks(s, "w5", 1<<20); w.Code != 503 || !strings.Contains(w.Body.String(), "128 MiB") || w.Header().Get("Retry-After") == "" {
			t.Errorf("at the node's limit: %d %s, want 503", w.Code, w.Body)
		}
		close(end)
		checkReleased(t, s)
	})
}

func TestBudget_stalledSenderIsAbortedOnlyIfAnotherWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guarded(nil, io.Discard)
		var clients []*slowClient
		for range 3 {
			c := newSlowClient()
			clients = append(clients, c)
			go postReport(s, c, "w1", c, maxReportBody)
		}
		time.Sleep(5 * stallTimeout)
		if w := postBlanks(s, "w2", maxReportBody); w.Code != 400 || s.BudgetInUse() < 3*maxReportBody {
			t.Errorf("without contention: %d, with %d bytes in use", w.Code, s.BudgetInUse())
		}
		if w := postBlanks(s, "w1", maxReportBody); w.Code != 400 {
			t.Errorf("behind stalled senders: %d %s", w.Code, w.Body)
		}
		checkReleased(t, s)
		for _, c := range clients {
			limited(t, c.ResponseRecorder, "1", "64 KiB in 4s")
		}
	})
}

func TestBudget_stalledReaderIsAborted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := guarded(nil, io.Discard)
		const size = 20 << 20
		s.mux.Handle("GET /large", s.serve(func(w http.ResponseWriter, r *http.Request) error {
			if err := s.transport.allowanceOf(w, r).Reserve(r.Context(), size); err != nil {
				return err
			}
			body := make([]byte, size)
			err := s.transport.reserveResponse(w, r, body)
			s.transport.send(w, r, body)
			return err
		}))
		go s.ServeHTTP(newSlowClient(), httptest.NewRequest("GET", "/large", nil))
		synctest.Wait()
		began, w := time.Now(), httptest.NewRecorder()
		s.ServeHTTP(w, httptest.NewRequest("GET", "/large", nil))
		if w.Body.Len() != size || time.Since(began) != stallTimeout {
			t.Errorf("got %d with %d bytes after %v", w.Code, w.Body.Len(), time.Since(began))
		}
		checkReleased(t, s)
	})
}

// The bodies exceed the caller's share, so some wait. On the fake clock, only a deadlock lets memoryWait expire.
func TestBudget_concurrentBodiesOfAnySizeAreServed(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := guarded(nil, io.Discard)
		blanks := strings.Repeat(" ", 3<<20)
		var wg sync.WaitGroup
		for i := range 64 {
			wg.Go(func() {
				size := []int{100, 4 << 10, 4<<10 + 1, admission.SmallBodyBytes, admission.SmallBodyBytes + 1, len(blanks)}[i%6]
				length := int64(size)
				if i/6%2 == 0 {
					length = -1
				}
				w := httptest.NewRecorder()
				postReport(s, w, "w1", strings.NewReader(blanks[:size-2]+"[]"), length)
				if !strings.Contains(w.Body.String(), "but a JSON array") {
					t.Errorf("%d bytes with length %d: %d %s", size, length, w.Code, w.Body)
				}
			})
		}
		wg.Wait()
		checkReleased(t, s)
	})
}

func TestUnmarshal_countsItemsFirst(t *testing.T) {
	items := func(item string, n int) string { return strings.Repeat(item+",", n-1) + item }
	for _, c := range []struct {
		text string
		into any
		want string // "" if the text is decoded
	}{
		{`{"running":[` + items("{}", 16000) + `]}`, &api.RunHeartbeat{}, ""},
		{`{"running":[` + items(`{"id":"],\\","slot":1}`, 16001) + `]}`, &api.RunHeartbeat{}, "running: has 16001 items, at most 16000"},
		{`{"run":"\"[","running" : [` + items("{}", 16001) + `]}`, &api.RunHeartbeat{}, "has 16001 items"},
		{`{"\u0052unning":[` + items("{}", maxItems+1) + `]}`, &api.RunHeartbeat{}, fmt.Sprint("at most ", maxItems)},
		{`{"running":[` + items("{}", maxItems+1), &api.RunHeartbeat{}, "not a JSON object"},
		{`{"filter":{"error_key":[` + items(`""`, maxItems+1) + `]}}`, &api.ActionRequest{}, "error_key: has"},
		{`{"error":"` + items("[", 2*maxItems) + `"}`, &api.WorkReport{}, ""},
		{`{"output":[` + items("1", 2*maxItems) + `]}`, &api.WorkReport{}, ""},
		{`{` + items(`"a":""`, maxItems+1) + `}`, &map[string]string{}, "body: has"},
	} {
		err := unmarshal([]byte(c.text), c.into)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", jobs.Clip(c.text), err, c.want)
		}
		if v := reflect.ValueOf(c.into).Elem(); err != nil && v.Kind() == reflect.Struct && !v.IsZero() {
			t.Errorf("%s was decoded", jobs.Clip(c.text))
		}
	}
}
