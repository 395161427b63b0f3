package integration

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/api"
	"workmanager/web/client"
)

// setDefaultTimeout sets the default timeout of the kind k. Negative seconds remove it.
func setDefaultTimeout(t *testing.T, c *client.Client, seconds float64) {
	t.Helper()
	jobstest.Must(c.SetLimit(t.Context(), "k", api.KindLimit{DefaultTimeout: seconds}))
}

func TestDefaults_changedTimeoutReachesEverySubmitThatOmitsOne(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		for _, options := range []struct{ query, members, want string }{
			{"", "", "2 1m0s"},
			{"&timeout=0", `,"timeout":0`, "2 0s"},
			{"&timeout=30", `,"timeout":30`, "2 30s"},
		} {
			job := `{"kind":"k","data":"eA=="` + options.members + "}"
			if status, body := send(t, c, "PUT", "/v1/schedules/s", `{"cron":"@yearly",`+job[1:]); status >= 300 {
				t.Fatalf("set a schedule: got %d %s", status, body)
			}

			for _, r := range []struct{ method, path, body string }{
				{"POST", "/v1/kinds/k/jobs?name=n" + options.query, "{}"},
				{"POST", "/v1/kinds/k/run?wait=1ms" + options.query, "{}"},
				{"PUT", "/v1/run/k?wait=1ms" + options.query, `{"data":"eA=="}`},
				{"PUT", "/enqueue?kind=k" + options.query, `{"data":"eA=="}`},
				{"POST", "/v1/jobs?name=n" + options.query, `{"kind":"k"}`},
				{"POST", "/v1/jobs", job},
				{"POST", "/v1/jobs/raw", `{"kind":"k"` + options.members + "}\nx"},
				{"POST", "/v1/jobs/batch", job},
				{"POST", "/v1/jobs/batch?jobs=true", job},
				{"POST", "/v1/schedules/s/run", ""},
			} {
				setDefaultTimeout(t, c, 30)
				if status, body := send(t, c, r.method, r.path, r.body); status >= 400 && status != http.StatusGatewayTimeout {
					t.Fatalf("%v: got %d %s", r, status, body)
				}
				setDefaultTimeout(t, c, 60)
				if got := nextOptions(t, c, "k"); got != options.want {
					t.Errorf("%v: got the retries and timeout %s, want %s", r, got, options.want)
				}
			}
		}
	})
}

func TestDefaults_changedTimeoutReachesEveryLease(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		for _, path := range []string{"/v1/work/k", "/v1/work/k,other", "/v1/jobs/ID/lease", "/v1/kinds/k/jobs?lease=1h"} {
			key := jobs.KeyID("", "", path).String()
			setDefaultTimeout(t, c, 30)
			id := submitToK(t, c, client.Task{Key: key, Input: client.Bytes([]byte("{}"))})
			setDefaultTimeout(t, c, 60)

			url := c.URLs[0] + strings.Replace(path, "ID", id.String(), 1)
			req := jobstest.Must(http.NewRequestWithContext(t.Context(), "POST", url, strings.NewReader("{}")))
			req.Header.Set("Idempotency-Key", key)
			resp := jobstest.Must(c.HTTP.Do(req))
			jobstest.Check(t, resp.Body.Close())

			setDefaultTimeout(t, c, 90) // a running attempt keeps its timeout
			if _, got := send(t, c, "GET", "/v1/leases/"+resp.Header.Get(api.HeaderLease), ""); !strings.Contains(got, `"timeout":60`) {
				t.Errorf("%s: got %s and the lease %s, want a timeout of 60 s", path, resp.Status, got)
			}
		}
	})
}

func TestDefaults_repeatedSubmitThatNamesATimeoutKeepsIt(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		for _, tc := range []struct {
			key           string
			first, second time.Duration
			want          string
		}{
			{"omitted twice", 0, 0, "2 1m0s"},
			{"named, and equal to the default", 0, 30 * time.Second, "2 30s"},
			{"named as none", 0, -1, "2 0s"},
			{"named, then omitted", 5 * time.Second, 0, "2 5s"},
		} {
			setDefaultTimeout(t, c, 30)
			for _, timeout := range []time.Duration{tc.first, tc.second} {
				submitToK(t, c, client.Task{Key: strings.ReplaceAll(tc.key, " ", "-"), Needs: client.Needs{Timeout: timeout}})
			}
			setDefaultTimeout(t, c, 60)
			if got := nextOptions(t, c, "k"); got != tc.want {
				t.Errorf("%s: got the retries and timeout %s, want %s", tc.key, got, tc.want)
			}
		}
	})
}

func TestDefaults_newTimeoutEndsTheHangsOfQueuedAndRetriedJobs(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		ctx := t.Context()
		retried := submitToK(t, c, client.Task{Retries: -1})
		jobstest.Must(c.Work(ctx, "k", client.WorkOptions{}, func(context.Context, io.Reader, client.Leased) (io.Reader, error) {
			return nil, errors.New("down")
		}))
		queued := submitToK(t, c, client.Task{Retries: -1})

		setDefaultTimeout(t, c, 10)
		jobstest.Must(c.Retry(ctx, retried, jobs.AckDefault))
		startServe(t, c, client.ServeOptions{Log: slog.New(slog.DiscardHandler)}, func(ctx context.Context, _ io.Reader, _ client.Leased) (io.Reader, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})

		for _, id := range []jobs.ID{retried, queued} {
			if v := jobstest.Must(c.Job(ctx, id, time.Minute)); v.Rank != jobs.Failed || !strings.Contains(v.Err, "10s") {
				t.Errorf("job %s is %s with the error %q, want a timeout after 10s", id, v.State(), v.Err)
			}
		}
	})
}

func TestDefaults_removedTimeoutFreesQueuedJobs(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		setDefaultTimeout(t, c, 30)
		submitToK(t, c, client.Task{})
		setDefaultTimeout(t, c, -1)
		if got := nextOptions(t, c, "k"); got != "2 0s" {
			t.Errorf("got the retries and timeout %s, want no timeout", got)
		}
	})
}
