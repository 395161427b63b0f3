package server_test

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/nodetest"
	"workmanager/web/api"
)

func TestRunKind_saysWhatEndedTheWait(t *testing.T) {
	for name, c := range map[string]struct {
		query string
		stops bool
		want  string
	}{
		"the time limit":       {want: "is queued after 50s. Send the same request"},
		"a stop":               {stops: true, want: "this node is stopping"},
		"a stop, a unique job": {query: "?group=g&unique=true", stops: true, want: "is queued and will continue. See GET"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, transport := nodetest.StartVirtual(t)
				if c.stops {
					var stop sync.WaitGroup
					defer stop.Wait()
					stop.Go(func() {
						time.Sleep(time.Second)
						n.Stop()
					})
				}

				request := newRequest(t.Context(), t, "POST", "http://"+n.Addr()+"/v1/kinds/k/run"+c.query, strings.NewReader("x"))
				response, err := transport.RoundTrip(request)
				jobstest.Check(t, err)
				defer response.Body.Close() //nolint:errcheck // read-only
				body, err := io.ReadAll(response.Body)
				jobstest.Check(t, err)

				if response.StatusCode != http.StatusGatewayTimeout || !strings.Contains(string(body), c.want) {
					t.Errorf("got %s %s, want 504 with %q", response.Status, body, c.want)
				}
				if response.Header.Get(api.HeaderJob) == "" {
					t.Error("the response does not name the job")
				}
			})
		})
	}
}
