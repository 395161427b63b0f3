package web_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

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

func TestFilter_emptyValueOfAnOlderFilterIsIgnored(t *testing.T) {
	s := startNode(t)
	s.mustDo("GET /v1/jobs?kind=&label=&state=&since=", "")
	s.mustDo("POST /v1/jobs/actions", `{"do":"cancel","filter":{"kind":"","label":""}}`, "Content-Type: application/json")
}

func TestAction_warnsOfEmptyFilterFields(t *testing.T) {
	s := startNode(t)
	check := func(do, fields, want string) {
		t.Helper()
		body := fmt.Sprintf(`{"do":%q,"filter":{%s}}`, do, fields)
		r := newRequest(t.Context(), t, "POST", s.URL+"/v1/jobs/actions", strings.NewReader(body))
		r.Header.Set("Content-Type", "application/json")
		r.RemoteAddr = "127.0.0.1:1"
		w := httptest.NewRecorder()
		s.node.Handler().ServeHTTP(w, r) // s.do allows only what openapi.yaml describes, which excludes null
		if w.Code != http.StatusOK {
			t.Fatalf("%s: %d %s", body, w.Code, w.Body)
		}

		got, _, _ := strings.Cut(w.Header().Get(api.HeaderWarning), ";")
		if strings.TrimPrefix(got, "ignored in the filter: ") != want {
			t.Errorf("%s: the warning is %q, want one that names %q", body, got, want)
		}
	}

	emptyValues := map[string]string{"error_key": "[]"}
	for name := range new(api.JobFilter).Params() {
		emptyValues[name] = `""`
	}
	delete(emptyValues, "group") // refused

	for _, do := range []string{"retry", "cancel", "purge", "reschedule"} {
		for name, empty := range emptyValues {
			for _, value := range []string{empty, "null"} {
				if name != "state" {
					check(do, fmt.Sprintf(`"state":"retrying",%q:%s`, name, value), name)
				} else if do != "reschedule" { // which needs a state
					check(do, `"state":`+value, name)
				}
			}
		}
	}

	check("purge", `"kind":"","Label":null`, "Label, kind")
	check("purge", `"Label":"a","error_key":["b"]`, "")
	check("purge", "", "")
}
