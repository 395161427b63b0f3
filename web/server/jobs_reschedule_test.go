package server_test

import (
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

// endLeased submits a job, leases it, ends the lease with the query, and returns the job's path.
func (s *service) endLeased(t *testing.T, kind, query string) string {
	t.Helper()
	lease := s.leaseNew(kind, "name=n&label=l")
	return "/v1/jobs/" + decodeAnswer[api.Job](t, s.mustDo("DELETE "+lease+"?"+query, "")).ID
}

func (s *service) submitted(t *testing.T, kind, query string) string {
	t.Helper()
	return s.mustDo("POST /v1/kinds/"+kind+"/jobs?"+query, "x").header.Get("Location")
}

// Guarantee: delays.
func TestReschedule_movesADelayedJob(t *testing.T) {
	s := startNode(t)
	for why, job := range map[string]string{
		api.DelayedScheduled: s.submitted(t, api.DelayedScheduled, "delay=1h"),
		api.DelayedSnoozed:   s.endLeased(t, api.DelayedSnoozed, "back=true&retry_after=1h"),
		api.DelayedRetry:     s.endLeased(t, api.DelayedRetry, "reason=broken&retry_after=1h"),
	} {
		before := decodeAnswer[api.Job](t, s.mustDo("GET "+job, ""))
		if text := s.mustDo("GET "+job+"/explain", "").body; !strings.Contains(text, "workmanager job reschedule "+before.ID) {
			t.Errorf("%s: explain does not name the command: %s", why, text)
		}
		for query, delay := range map[string]time.Duration{
			"delay=24h": 24 * time.Hour,
			"run_at=" + time.Now().Add(10*time.Minute).UTC().Format(time.RFC3339): 10 * time.Minute,
		} {
			checkDelayed(t, query, decodeAnswer[api.Job](t, s.mustDo("POST "+job+"/reschedule?"+query, "")), why, delay)
		}
		leased := make(chan answer)
		go func() { leased <- s.do("POST", "/v1/work/"+why+"?wait=50s", nil) }()
		jobstest.Await(t, s.snapshot, func(st api.Status) bool {
			return slices.ContainsFunc(st.Kinds, func(k api.KindStatus) bool { return k.Kind == why && k.Workers > 0 })
		})
		after := decodeAnswer[api.Job](t, s.mustDo("POST "+job+"/reschedule", ""))
		if after.Delayed != "" || len(after.Tries) != len(before.Tries) {
			t.Errorf("%s: now gives %+v", why, after)
		}
		if a := <-leased; a.header.Get(api.HeaderJob) != before.ID {
			t.Errorf("%s: the waiting worker got %d %s", why, a.status, a.body)
		}
	}
}

func TestReschedule_leavesOtherJobsUnchanged(t *testing.T) {
	s := startNode(t)
	ready := s.submitted(t, "ready", "group=g")
	held := s.submitted(t, "ready", "group=g")
	scheduled := s.submitted(t, "later", "delay=1h")
	cancelled := s.submitted(t, "later", "delay=1h")
	s.mustDo("DELETE "+cancelled, "")
	for _, tc := range []struct {
		job, query, body string
		status           int
	}{
		{ready, "", "", http.StatusOK},
		{held, "run_at=2001-01-01T00:00:00Z", "{}", http.StatusOK},
		{ready, "delay=1h", "", http.StatusConflict},
		{held, "delay=1h", "", http.StatusConflict},
		{cancelled, "", "", http.StatusConflict},
		{s.submitted(t, "leased", "lease=1h"), "", "", http.StatusConflict},
		{s.endLeased(t, "failed", "reason=broken&final=true"), "", "", http.StatusConflict},
		{s.mustDo("POST /v1/jobs?iterations=1", "x").header.Get("Location"), "", "", http.StatusConflict},
		{s.endLeased(t, "snoozed", "back=true&retry_after=1h"), "delay=25h", "", http.StatusUnprocessableEntity},
		{scheduled, "delay=367d", "", http.StatusUnprocessableEntity},
		{scheduled, "delay=", "", http.StatusUnprocessableEntity},
		{scheduled, "dealy=1h", "", http.StatusUnprocessableEntity},
		{scheduled, "delay=1h&run_at=2001-01-01T00:00:00Z", "", http.StatusUnprocessableEntity},
		{scheduled, "", `{"delay":"2h"}`, http.StatusUnprocessableEntity},
	} {
		before := stableJob(t, s.mustDo("GET "+tc.job, ""))
		if a := s.do("POST", tc.job+"/reschedule?"+tc.query, strings.NewReader(tc.body)); a.status != tc.status {
			t.Errorf("%+v: %d %s", tc, a.status, a.body)
		}
		if after := stableJob(t, s.mustDo("GET "+tc.job, "")); !reflect.DeepEqual(before, after) {
			t.Errorf("%+v:\nbefore %+v\n after %+v", tc, before, after)
		}
	}
}

func TestEmptyTime_isRefusedByEveryRoute(t *testing.T) {
	s := startNode(t)
	job := s.submitted(t, "reminder", "delay=7d")
	before := stableJob(t, s.mustDo("GET "+job, ""))
	for _, c := range []struct{ method, target, body string }{
		{"POST", "/v1/jobs/actions", `{"do":"reschedule","filter":{"state":"scheduled"},"NAME":"VALUE"}`},
		{"POST", job + "/reschedule?NAME=VALUE", ""},
		{"POST", "/v1/kinds/k/jobs?NAME=VALUE", "x"},
		{"POST", "/v1/jobs", `{"kind":"k","data":"","NAME":"VALUE"}`},
	} {
		for _, name := range []string{"delay", "run_at"} {
			for value, escaped := range map[string]string{"": "", " ": "%20"} {
				target := strings.NewReplacer("NAME", name, "VALUE", escaped).Replace(c.target)
				body := strings.NewReplacer("NAME", name, "VALUE", value).Replace(c.body)
				a := s.do(c.method, target, strings.NewReader(body), "Content-Type: application/json")
				if a.status != http.StatusUnprocessableEntity || !strings.Contains(a.body, name+": ") {
					t.Errorf("%s %s: %d %s", target, body, a.status, a.body)
				}
			}
		}
	}
	if after := stableJob(t, s.mustDo("GET "+job, "")); !reflect.DeepEqual(before, after) {
		t.Errorf("before %+v\n after %+v", before, after)
	}
}

// stableJob decodes a job, without what changes with time alone.
func stableJob(t *testing.T, a answer) api.Job {
	t.Helper()
	j := decodeAnswer[api.Job](t, a)
	j.RunSeconds = 0
	return j
}

func TestJobJSON_ofEveryWriteEqualsGet(t *testing.T) {
	s := startNode(t)
	const options = "name=n&label=l&retries=5"
	failed := func(kind string) string { return s.endLeased(t, kind, "reason=broken&final=true") }
	completed := decodeAnswer[api.Job](t, s.mustDo("PUT "+s.leaseNew("done", options), "out")).ID
	for _, request := range []string{
		"POST /v1/kinds/a/jobs?" + options,
		"POST /v1/kinds/a/jobs?delay=1h&" + options,
		"POST /v1/kinds/a/jobs?group=g&" + options,
		"POST /v1/kinds/a/jobs?group=g&unique=true&" + options,
		"POST /v1/kinds/a/jobs?group=p&parallel=true&" + options,
		"POST " + failed("b") + "/retry",
		"DELETE " + failed("c"),
		"DELETE " + failed("d") + "?purge=true",
		"DELETE " + s.submitted(t, "e", options),
		"POST " + s.submitted(t, "f", "delay=1h&"+options) + "/reschedule?delay=2h",
		"POST " + s.submitted(t, "g", "delay=1h&"+options) + "/reschedule",
		"PUT " + s.leaseNew("h", options),
		"POST " + s.leaseNew("i", options),
		"DELETE " + s.leaseNew("j", options) + "?reason=broken&retry_after=1h",
		"DELETE /v1/jobs/" + completed + "/output",
	} {
		body := ""
		if strings.Contains(request, "/kinds/") {
			body = "input"
		}
		got := stableJob(t, s.mustDo(request, body))
		want := stableJob(t, s.mustDo("GET /v1/jobs/"+got.ID, ""))
		got.DurabilityReason = want.DurabilityReason // a write says why it did not wait
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n got %+v\nwant %+v", request, got, want)
		}
	}
}
