package server_test

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node/tests/nodetest"
	"workmanager/web/api"
)

func TestDownload_onlyAnOutputWaitsAndOnlyOnRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, transport := nodetest.StartVirtual(t)
		do := func(method, path, prefer string) (*http.Response, string) {
			req := jobstest.Must(http.NewRequestWithContext(t.Context(), method, "http://"+n.Addr()+path, strings.NewReader("data")))
			req.Header.Set("Prefer", prefer)
			resp := jobstest.Must(transport.RoundTrip(req))
			defer resp.Body.Close()
			return resp, string(jobstest.Must(io.ReadAll(resp.Body)))
		}
		submitted, _ := do("POST", "/v1/kinds/k/jobs", "")
		job := submitted.Header.Get("Location")

		for _, c := range []struct {
			file, prefer string
			want         time.Duration
		}{
			{"output", "", 0},
			{"output", "wait=soon", 0},
			{"output", "return=minimal, wait=5", 5 * time.Second},
			{"output", "wait=99999999999", jobs.MaxWait},
			{"input", "wait=5", 0},
			{"stderr", "wait=5", 0},
		} {
			start := time.Now()
			resp, body := do("GET", job+"/"+c.file, c.prefer)
			isRefused := resp.StatusCode == http.StatusConflict
			if took := time.Since(start); took != c.want || c.file == "output" && !isRefused {
				t.Errorf("%s with %q: %s after %v, want it after %v", c.file, c.prefer, body, took, c.want)
			}
		}

		output := make(chan string)
		go func() {
			_, body := do("GET", job+"/output", "wait=50")
			output <- body
		}()
		synctest.Wait()
		start := time.Now()
		leased, _ := do("POST", "/v1/work/k", "")
		do("PUT", "/v1/leases/"+leased.Header.Get(api.HeaderLease), "")
		if got := <-output; got != "data" || time.Since(start) > time.Second {
			t.Errorf("got %q after %v, want the output at the job's end", got, time.Since(start))
		}
	})
}
