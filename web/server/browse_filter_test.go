package server_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/web/api"
)

func TestFilter_invalidValueIsRefusedWithItsCause(t *testing.T) {
	s := startNode(t)
	const actions, empty = "/v1/jobs/actions", "group: is empty"
	for _, c := range []struct{ method, target, body, want string }{
		{"GET", "/v1/jobs?group=", "", empty},
		{"GET", "/v1/jobs?kind=k&group", "", empty},
		{"GET", "/v1/failures?group=", "", empty},
		{"POST", actions, `{"do":"cancel","filter":{"kind":"k","group":""}}`, empty},
		{"POST", actions, `{"do":"cancel","filter":{"Group":null}}`, empty},
		{"POST", actions, "\uFEFF" + `{"do":"cancel","filter":{"group":""}}`, empty},
		{"GET", "/v1/jobs?since=2026-11-26T12:00:00.123456", "", "has no time zone"},
		{"POST", actions, `{"do":"cancel","filter":{"since":"2026-11-26 12:00"}}`, "has no time zone"},
	} {
		a := s.do(c.method, c.target, strings.NewReader(c.body), "Content-Type: application/json")
		if a.status != http.StatusUnprocessableEntity || !strings.Contains(a.body, c.want) {
			t.Errorf("%s %s %s: %d %s, want 422 with %q", c.method, c.target, c.body, a.status, a.body, c.want)
		}
	}
}

// actOn sends a bulk action. s must not validate its requests, since openapi.yaml excludes null.
func (s *service) actOn(body string) answer {
	return s.do("POST", "/v1/jobs/actions", strings.NewReader(body), "Content-Type: application/json")
}

func TestAction_refusesEveryEmptyFilter(t *testing.T) {
	s := startBare(t, func(h http.Handler) http.Handler { return h })
	job := s.submitted(t, "k", "")

	members := []string{`"error_key":[]`, `"error_key":[""]`, `"error_key":["a",null]`, `"error_key":null`, `"Label":null`}
	for name := range new(api.JobFilter).Params() {
		members = append(members, fmt.Sprintf(`%q:""`, name), fmt.Sprintf(`%q:null`, name))
	}

	for _, do := range []string{api.DoRetry, api.DoCancel, api.DoPurge, api.DoReschedule} {
		for _, member := range members {
			other := `"kind":"k",`
			if strings.Contains(member, "kind") {
				other = `"state":"queued",`
			}
			for _, filter := range []string{member, other + member} {
				body := fmt.Sprintf(`{"do":%q,"expect":9,"filter":{%s}}`, do, filter)
				if a := s.actOn(body); a.status != http.StatusUnprocessableEntity || !strings.Contains(a.body, "is empty") {
					t.Errorf("%s: %d %s, want 422 for an empty filter", body, a.status, a.body)
				}
			}
		}
	}

	if a := s.mustDo("GET "+job, ""); !strings.Contains(a.body, `"state":"queued"`) {
		t.Errorf("after the refused actions: %s, want a queued job", a.body)
	}
}

func TestAction_purgeOfAllJobsNeedsExpect(t *testing.T) {
	s := startBare(t, func(h http.Handler) http.Handler { return h })
	id := strings.TrimPrefix(s.submitted(t, "k", ""), "/v1/jobs/")

	s.actOn(`{"do":"purge","filter":{}}`).refused(t, http.StatusUnprocessableEntity, jobs.CodeInvalid, "expect")
	s.actOn(`{"do":"purge","filter":{},"expect":null}`).refused(t, http.StatusUnprocessableEntity, jobs.CodeInvalid, "expect")

	for _, body := range []string{
		`{"do":"purge","filter":{},"dry_run":true}`,
		`{"do":"purge","filter":{"kind":"k"},"ids":null,"expect":null,"dry_run":true}`,
		`{"do":"cancel","filter":null,"ids":["` + id + `"],"dry_run":null}`,
		`{"do":"purge","filter":{},"expect":1}`,
	} {
		if a := s.actOn(body); a.status != http.StatusOK || !strings.Contains(a.body, `"jobs":1`) {
			t.Errorf("%s: %d %s, want one job selected", body, a.status, a.body)
		}
	}
}

func TestAction_cancelOfAllJobsNeedsExpect(t *testing.T) {
	s := startBare(t, func(h http.Handler) http.Handler { return h })
	s.submitted(t, "k", "")

	s.actOn(`{"do":"cancel","filter":{}}`).refused(t, http.StatusUnprocessableEntity, jobs.CodeInvalid, "expect")

	for _, step := range []struct{ body, want string }{
		{`{"do":"retry","filter":{}}`, `"ended":true`},
		{`{"do":"cancel","filter":{},"dry_run":true}`, `"would_change":1`},
		{`{"do":"cancel","filter":{},"expect":1}`, `"jobs":1`},
	} {
		if a := s.actOn(step.body); a.status != http.StatusOK || !strings.Contains(a.body, step.want) {
			t.Errorf("%s: %d %s, want %s", step.body, a.status, a.body, step.want)
		}
	}
}

func TestAction_refusesAnEmptyStateWithIDs(t *testing.T) {
	s := startBare(t, func(h http.Handler) http.Handler { return h })
	id := strings.TrimPrefix(s.submitted(t, "k", ""), "/v1/jobs/")

	for _, state := range []string{`""`, "null"} {
		body := fmt.Sprintf(`{"do":"cancel","ids":[%q],"state":%s}`, id, state)
		s.actOn(body).refused(t, http.StatusUnprocessableEntity, jobs.CodeInvalid, "state")
	}
}

func TestPause_refusesAnEmptyKind(t *testing.T) {
	s := startBare(t, func(h http.Handler) http.Handler { return h })
	order := func(body string) answer {
		return s.do("POST", "/v1/queue", strings.NewReader(body), "Content-Type: application/json")
	}

	for _, body := range []string{`{"pause":true,"kind":""}`, `{"pause":true,"Kind":null}`, `{"pause":false,"kind":""}`} {
		order(body).refused(t, http.StatusUnprocessableEntity, jobs.CodeInvalid, "kind")
	}

	if got := decodeAnswer[api.PauseList](t, order(`{"pause":true}`)).Pauses; len(got) != 1 || got[0].Kind != "" {
		t.Errorf("without a kind: got %+v, want a pause of the whole queue", got)
	}
}

func TestFilter_onlyNameIsCaseSensitive(t *testing.T) {
	s := startNode(t)
	for _, name := range []string{"aB3x", "Ab3X"} {
		s.mustDo("POST /v1/kinds/k/jobs?retries=0&name="+name, name)
		s.mustDo("DELETE /v1/leases/"+s.mustDo("POST /v1/work/k", "").header.Get(api.HeaderLease)+"?reason=Boom", "")
	}

	for query, want := range map[string]int{"name=aB3x": 1, "kind=k&name=Ab3X": 1, "name=ab3x": 0, "q=AB3": 2, "error=bOOM": 2} {
		list := decodeAnswer[api.JobList](t, s.mustDo("GET /v1/jobs?"+query, ""))
		if len(list.Jobs) != want || list.Totals.Failed != int64(want) {
			t.Errorf("%s: got %d jobs and the totals %+v, want %d", query, len(list.Jobs), list.Totals, want)
		}
	}

	if a := s.actOn(`{"do":"retry","filter":{"name":"aB3x"}}`); !strings.Contains(a.body, `"jobs":1`) {
		t.Errorf("retry by name: %s, want one job selected", a.body)
	}
}
