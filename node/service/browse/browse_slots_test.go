package browse

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/web/server"
)

// holdSlots queues many requests that never end, until release is called.
func (f *fixture) holdSlots(ctx context.Context, cost jobs.ReadCost) (release func()) {
	ctx, release = context.WithCancel(ctx)
	for range 20 {
		go inSlot(ctx, f.Browser, cost, func() (struct{}, error) { return <-ctx.Done(), nil })
	}
	synctest.Wait()
	return release
}

// serve starts a request: a GET, a bulk action's JSON, or the query of a list that the peer forwards.
// The channel receives whether it has succeeded.
func (m *filterModel) serve(ctx context.Context, request string) <-chan bool {
	done := make(chan bool, 1)
	go func() {
		var r *http.Request
		switch request[0] {
		case '/':
			r = httptest.NewRequestWithContext(ctx, http.MethodGet, request, nil)
		case '{':
			r = httptest.NewRequestWithContext(ctx, http.MethodPost, "/v1/jobs/actions", strings.NewReader(request))
			r.Header.Set("Content-Type", "application/json")
		default:
			_, err := m.handler.(*server.Server).Queries()["jobs"](ctx, request)
			done <- err == nil
			return
		}
		w := httptest.NewRecorder()
		m.handler.ServeHTTP(w, r)
		done <- w.Code == http.StatusOK
	}()
	synctest.Wait()
	return done
}

func TestSlots_requestWaitsOnlyForItsOwnClass(t *testing.T) {
	const lost = "error=the+job+may+be+killing+its+worker"
	requests := map[jobs.ReadCost][]string{
		jobs.CostSort: {"/v1/jobs?sort=cpu", "/v1/jobs?sort=cpu&" + lost, "sort=cpu"},
		jobs.CostScan: {
			"/v1/jobs?error=x", "/v1/jobs?error_key=x", "/v1/jobs?id_suffix=abcdef01", "/v1/jobs?id_suffix=abcdef01&first=true",
			"/v1/kinds?kind=gzip&error=x", "/v1/runs", "/v1/failures", "/v1/timeline?run=logs", "/v1/kinds/gzip/activity",
			`{"do":"purge","filter":{"error":"x"},"dry_run":true}`, `{"do":"retry","filter":{"error":"x"}}`,
		},
		jobs.CostLookup: {
			"/v1/jobs?since=2020-01-01T00:00:00Z", `{"do":"cancel","filter":{"q":"task"},"dry_run":true}`,
			`{"do":"cancel","filter":{"kind":"none","since":"2020-01-01T00:00:00Z"}}`,
			"/v1/jobs", "/v1/jobs?q=task+", "/v1/jobs?kind=celery-revoked&name=task", "/v1/kinds?kind=gzip",
			"/v1/failures?" + lost, "/v1/jobs?state=failed&" + lost, "kind=gzip",
			"/v1/kinds", `{"do":"cancel","filter":{"kind":"gzip"},"dry_run":true}`,
		},
	}
	synctest.Test(t, func(t *testing.T) {
		m := newFilterModel(t, nil)
		m.submit(50, 0)
		for cost, class := range requests {
			others, releaseOthers := context.WithCancel(t.Context())
			for other := range requests {
				if other != cost {
					m.holdSlots(others, other)
				}
			}
			for _, request := range class {
				release := m.holdSlots(t.Context(), cost)
				ctx, leave := context.WithCancel(t.Context())
				abandoned, awaited := m.serve(ctx, request), m.serve(t.Context(), request)
				if len(awaited) > 0 {
					t.Errorf("%s took no slot", request)
				}
				m.work("w", "")
				leave()
				<-abandoned
				release()
				if !<-awaited {
					t.Errorf("%s failed", request)
				}
			}
			releaseOthers()
		}
	})
}

func TestSlots_clientLeavesOneForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		for _, cost := range []jobs.ReadCost{jobs.CostLookup, jobs.CostScan} {
			release := f.holdSlots(f.alice, cost)
			jobstest.Must(f.Admit(f.bob, cost))()
			release()
		}
	})
}

func TestSlots_pageOfBulkActionWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		release := f.holdSlots(t.Context(), jobs.CostScan)
		q := jobs.ListQuery{Limit: 1, Filter: &jobs.Filter{Error: "x"}}
		done := make(chan error, 1)
		go func() { done <- f.eachPage(t.Context(), q, 1, func([]jobs.View) error { return nil }) }()
		synctest.Wait()
		if len(done) > 0 {
			t.Error("the page took no slot")
		}
		release()
		jobstest.Must(0, <-done)
	})
}

func TestSlots_clientDoesNotWaitForItsOwnSorts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		jobstest.Must(f.Admit(f.alice, jobs.CostSort))()
		defer f.holdSlots(f.alice, jobs.CostSort)()
		jobstest.Must(f.Admit(f.alice, jobs.CostScan))()
		jobstest.Must(f.Admit(f.alice, jobs.CostLookup))()
	})
}
