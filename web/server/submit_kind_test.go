package server_test

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/web/api"
)

// mustDo sends a request such as "GET /v1/jobs", and fails the test unless the status is 2xx.
func (s *service) mustDo(request, body string, headers ...string) answer {
	s.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	a := s.do(method, path, strings.NewReader(body), headers...)
	if a.status/100 != 2 {
		s.t.Fatalf("%s: %d %s", request, a.status, a.body)
	}
	return a
}

func decodeAnswer[T any](t *testing.T, a answer) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(a.body), &v); err != nil {
		t.Fatalf("%v in %s", err, a.body)
	}
	return v
}

// leaseNew submits a job and returns the path of its lease.
func (s *service) leaseNew(kind, query string) string {
	s.t.Helper()
	s.mustDo("POST /v1/kinds/"+kind+"/jobs?"+query, "x")
	return "/v1/leases/" + s.mustDo("POST /v1/work/"+kind, "").header.Get(api.HeaderLease)
}

func checkDelayed(t *testing.T, what string, j api.Job, why string, delay time.Duration) {
	t.Helper()
	if j.State != "queued" || j.Delayed != why || j.RunAt == nil || (time.Until(*j.RunAt)-delay).Abs() > 2*time.Minute {
		t.Errorf("%s: %s, delayed %q until %v; want %q for %v", what, j.State, j.Delayed, j.RunAt, why, delay)
	}
}

func TestSubmitToKind_bodyIsTheInput(t *testing.T) {
	s := startNode(t)
	for _, media := range []string{"application/json", "application/x-www-form-urlencoded", "multipart/form-data", "multipart/form-data; boundary=b", "text/plain"} {
		for _, body := range []string{`{"data":"test","user":7}`, `{"name":"Ann"}`, "data=1&name=2", "\xEF\xBB\xBF[\x00", ""} {
			a := s.mustDo("POST /v1/kinds/k/jobs", body, "Content-Type: "+media)
			if got := s.mustDo("POST /v1/work/k", "").body; got != body || a.header.Get(api.HeaderWarning) != "" {
				t.Errorf("%q as %s: the input is %q, with the warning %q", body, media, got, a.header.Get(api.HeaderWarning))
			}
		}
	}
}

func TestRunKind_returnsTheOutput(t *testing.T) {
	s := startNode(t)
	const key, body = "Idempotency-Key: a", `{"data":"test"}`
	if a := s.do("POST", "/v1/kinds/k/run?wait=0", strings.NewReader(body), key, "Content-Type: application/json"); a.status != http.StatusGatewayTimeout {
		t.Fatalf("without a worker: %d %s", a.status, a.body)
	}
	lease := s.mustDo("POST /v1/work/k", "")
	s.mustDo("PUT /v1/leases/"+lease.header.Get(api.HeaderLease), strings.ToUpper(lease.body))
	if got := s.mustDo("POST /v1/kinds/k/run", body, key).body; got != strings.ToUpper(body) {
		t.Errorf("the output is %q", got)
	}
}

func TestSchedule_isAcceptedInEveryForm(t *testing.T) {
	s := startNode(t)
	at := time.Now().Add(48 * time.Hour).In(time.FixedZone("", 2*3600))
	values := map[string][]string{
		"delay": {"48h", "2d", "1d24h", "172800", "172800.5"},
		"run_at": {at.Format(time.RFC3339), at.UTC().Format(time.RFC3339Nano), at.Format("2006-01-02 15:04:05-07:00"),
			at.Format("2006-01-02T15:04-0700"), at.In(time.FixedZone("", -5*3600)).Format(time.RFC3339)},
	}
	for name, all := range values {
		for _, v := range all {
			for _, text := range []string{url.QueryEscape(v), strings.ReplaceAll(v, " ", "%20")} {
				checkDelayed(t, text, decodeAnswer[api.Job](t, s.mustDo("POST /v1/kinds/k/jobs?"+name+"="+text, "x")), "scheduled", 48*time.Hour)
			}
		}
	}
	for _, member := range []string{`"delay":"2d"`, `"delay":172800,"max_backoff":3600`, `"run_at":"` + at.Format(time.RFC3339) + `","max_backoff":"1h"`} {
		for route, media := range envelopeRoutes {
			id := decodeAnswer[struct{ ID string }](t, s.mustDo("POST "+route, `{"kind":"k",`+member+`}`, media)).ID
			checkDelayed(t, route+member, decodeAnswer[api.Job](t, s.mustDo("GET /v1/jobs/"+id, "")), "scheduled", 48*time.Hour)
		}
	}
	if a := s.mustDo("POST /v1/work/k", ""); a.status != http.StatusNoContent {
		t.Errorf("a delayed job was leased: %d", a.status)
	}
	for _, query := range []string{"delay=0", "run_at=2001-01-01T00:00:00Z"} {
		j := decodeAnswer[api.Job](t, s.mustDo("POST /v1/kinds/k/jobs?"+query, "x"))
		if a := s.mustDo("POST /v1/work/k", ""); j.Delayed != "" || a.header.Get(api.HeaderJob) != j.ID {
			t.Errorf("%s: delayed %q, and the lease has status %d", query, j.Delayed, a.status)
		}
	}
}

var envelopeRoutes = map[string]string{
	"/v1/jobs":       "Content-Type: application/json",
	"/v1/jobs/batch": "Content-Type: application/x-ndjson",
	"/v1/jobs/raw":   "Content-Type: application/octet-stream",
}

// Guarantee: delays.
func TestSchedule_invalidValueStoresNothing(t *testing.T) {
	s := startNode(t)
	refuse := func(path, body, media, field string) {
		t.Helper()
		if a := s.do("POST", path, strings.NewReader(body), media); !strings.Contains(a.body, `"status":422`) || !strings.Contains(a.body, `,"`+field+`"]`) {
			t.Errorf("%s %s: %d %s, want 422 for %s", path, body, a.status, a.body, field)
		}
	}
	for name, all := range map[string][]string{
		"delay":       {"", "-1", "-1d", "soon", "367d", "1e30", "NaN", "Inf", "1d-3h"},
		"run_at":      {"", "2030-01-01", "2001-01-01T09:00:00", "2001-02-30T09:00:00Z", "9999-01-01T00:00:00Z", "1700000000"},
		"max_backoff": {"0", "-1s", "25h", "x"},
	} {
		for _, v := range all {
			for _, route := range []string{"jobs", "run"} {
				refuse("/v1/kinds/k/"+route+"?"+name+"="+v, "x", "Accept: */*", name)
			}
			for route, media := range envelopeRoutes {
				refuse(route, `{"kind":"k","`+name+`":"`+v+`"}`, media, name)
			}
		}
	}
	for query, field := range map[string]string{"delay=1h&run_at=2001-01-01T00:00:00Z": "delay", "delay=1h&delay=2h": "delay", "delay=1h&lease=1m": "lease", "kind=other": "kind"} {
		refuse("/v1/kinds/k/jobs?"+query, "x", "Accept: */*", field)
	}
	for route, media := range envelopeRoutes {
		refuse(route+"?lease=1m", `{"kind":"k","delay":60}`, media, "lease")
		refuse(route, `{"kind":"k","delay":[]}`, media, "delay")
		refuse(route, `{"kind":"k","delay":1,"run_at":"2001-01-01T00:00:00Z"}`, media, "delay")
	}
	refuse("/v1/jobs", `{"data":"eA==","iterations":1,"delay":60}`, envelopeRoutes["/v1/jobs"], "delay")
	if list := decodeAnswer[api.JobList](t, s.mustDo("GET /v1/jobs", "")); len(list.Jobs) > 0 {
		t.Errorf("stored %+v", list.Jobs)
	}
}

// Guarantee: delays.
func TestRetryAfter_delaysOrSnoozes(t *testing.T) {
	s := startNode(t)
	report := func(lease, members string) answer {
		return s.mustDo("POST /v1/leases", `{"lease":"`+strings.TrimPrefix(lease, "/v1/leases/")+`",`+members+`}`)
	}
	checkDelayed(t, "failure", decodeAnswer[api.Job](t, s.mustDo("DELETE "+s.leaseNew("k", "")+"?retry_after=1h", "")), "retry", time.Hour)
	checkDelayed(t, "snooze", decodeAnswer[api.Job](t, s.mustDo("DELETE "+s.leaseNew("k", "retries=0")+"?retry_after=3600&back=true", "")), "snoozed", time.Hour)
	for members, why := range map[string]string{`"back":true,"retry_after": 3.6e3`: "snoozed", `"error":"\"retry_after\":1","retry_after":"1h"`: "retry"} {
		id := decodeAnswer[api.BatchLine](t, report(s.leaseNew("k", ""), members)).ID
		checkDelayed(t, members, decodeAnswer[api.Job](t, s.mustDo("GET /v1/jobs/"+id, "")), why, time.Hour)
	}
	lease := s.leaseNew("k", "")
	for _, query := range []string{"retry_after=-1", "retry_after=25h", "retry_after=", "retry_after=1&final=true"} {
		if a := s.do("DELETE", lease+"?"+query, nil); a.status != http.StatusUnprocessableEntity {
			t.Errorf("%s: %d %s", query, a.status, a.body)
		}
	}
	for _, members := range []string{`"output":"","retry_after":1`, `"error":"e","final":true,"retry_after":1`, `"back":true,"retry_after":-1`} {
		if a := report(lease, members); !strings.Contains(a.body, `"retry_after"]`) {
			t.Errorf("%s: %s", members, a.body)
		}
	}
	s.mustDo("DELETE "+lease+"?retry_after=0", "")
	if a := s.mustDo("POST /v1/work/k?wait=20s", ""); a.header.Get(api.HeaderAttempt) != "2" {
		t.Errorf("after retry_after=0: %d %v", a.status, a.header)
	}
}

func TestLease_carriesTimeoutAndArguments(t *testing.T) {
	s := startNode(t)
	args := []string{"-q", "two words&more=+", "", "\xFF\n"}
	s.mustDo("POST /v1/kinds/k/jobs?timeout=90&"+url.Values{"arg": args}.Encode(), "x")
	h := s.mustDo("POST /v1/work/k", "").header
	if got, err := url.ParseQuery(h.Get(api.HeaderArgs)); err != nil || !slices.Equal(got["arg"], args) || h.Get(api.HeaderTimeout) != "90" {
		t.Errorf("the lease has the header %v", h)
	}
	s.mustDo("POST /v1/kinds/k/jobs?arg="+strings.Repeat("a", 20_000), "x")
	if h = s.mustDo("POST /v1/work/k", "").header; h.Get(api.HeaderArgs) != "" || h.Get(api.HeaderArgsOmitted) == "" || h.Get(api.HeaderTimeout) != "" {
		t.Errorf("the lease of a job with a long argument has the header %.300v", h)
	}
}

// Guarantee: delays.
func TestLease_endsAtTheTimeoutIfEnforced(t *testing.T) {
	s := startNode(t)
	for query, want := range map[string]bool{"": true, "enforce_timeout=false": false, "jobs=1": false, "jobs=1&enforce_timeout=true": true} {
		s.mustDo("POST /v1/kinds/k/jobs?timeout=10m", "x")
		a := s.mustDo("POST /v1/work/k?lease=1h&"+query, "")
		ticket := a.header.Get(api.HeaderLease)
		if ticket == "" {
			ticket = decodeAnswer[api.LeaseBatch](t, a).Jobs[0].Lease
		}
		left := decodeAnswer[api.LeasedJob](t, s.mustDo("GET /v1/leases/"+ticket, "")).LeaseSeconds
		if isEnforced := left < 700; isEnforced != want {
			t.Errorf("%q: the lease has %v s left", query, left)
		}
	}
}

// Guarantee: applications.
func TestEnded_listsEveryOutcome(t *testing.T) {
	s := startNode(t)
	start := decodeAnswer[api.EndedPage](t, s.mustDo("GET /v1/ended", ""))
	s.mustDo("PUT "+s.leaseNew("k", "name=a"), "out")
	s.mustDo("DELETE "+s.leaseNew("k", "name=b&label=l")+"?final=true&reason=broken", "")
	s.mustDo("DELETE /v1/jobs/"+decodeAnswer[api.Job](t, s.mustDo("POST /v1/kinds/other/jobs?name=c", "")).ID, "")
	for query, want := range map[string]string{"": "a completed;b failed l broken;c cancelled;", "kind=other": "c cancelled;", "limit=1&wait=1": "a completed;"} {
		got := ""
		for _, j := range decodeAnswer[api.EndedPage](t, s.mustDo("GET /v1/ended?"+query+"&after="+url.QueryEscape(start.Cursor), "")).Jobs {
			got += strings.TrimSpace(strings.Join([]string{j.Name, j.State, strings.Join(j.Labels, ""), j.Error}, " ")) + ";"
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", query, got, want)
		}
	}
}

func TestKindLimit_isSetClearedAndAudited(t *testing.T) {
	s := startNode(t)
	const path, limit = " /v1/kinds/k/limit", `{"concurrency":4,"rate":"100/1m"}`
	const fair = `{"fair":true}`
	for _, step := range [][3]string{
		{"GET", "", "{}"}, {"PUT", fair, fair}, {"GET", "", fair},
		{"PUT", `{"concurrency":4,"rate":"100/min"}`, limit}, {"GET", "", limit}, {"DELETE", "", "{}"}, {"GET", "", "{}"},
	} {
		if got := strings.TrimSpace(s.mustDo(step[0]+path, step[1]).body); got != step[2] {
			t.Errorf("%s: got %s, want %s", step[0], got, step[2])
		}
	}
	for _, body := range []string{`{"concurrency":-1}`, `{"rate":"100"}`, `{"rate":5}`, `{"fair":"yes"}`, `{"concurency":4}`} {
		if a := s.do("PUT", path[1:], strings.NewReader(body)); a.status != http.StatusUnprocessableEntity {
			t.Errorf("%s: %d %s", body, a.status, a.body)
		}
	}
	if log := s.mustDo("GET /v1/audit", "").body; !strings.Contains(log, `"limit"`) || !strings.Contains(log, `"unlimit"`) {
		t.Errorf("the audit log is %s", log)
	}
}
