package server_test

import (
	"encoding/base64"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"workmanager/web/api"
)

// checkScheduleOwners is the TestOwners rule for schedules.
func checkScheduleOwners(t *testing.T, o *owners) {
	const path, spec = "/v1/schedules/nightly", `{"cron":"@yearly","kind":"report","label":"of-alice"}`
	for _, c := range []struct {
		who, method, path, body string
		status                  int
		has, lacks              string
	}{
		{"alice", "PUT", path, spec, 200, `"owner":"alice"`, ""},
		{"bob", "GET", path, "", 404, "", ""},
		{"bob", "DELETE", path, "", 404, "", ""},
		{"bob", "GET", "/v1/schedules", "", 200, `"schedules":[]`, ""},
		{"bob", "GET", "/v1/schedules?owner=alice", "", 403, "", ""},
		{"bob", "PUT", path + "?owner=alice", spec, 403, "", ""},
		{"bob", "DELETE", path + "?owner=alice", "", 403, "", ""},
		{"bob", "POST", path + "/run", "", 404, "", ""},
		{"bob", "POST", path + "/run?owner=alice", "", 403, "", ""},
		{"operator", "POST", path + "/run", "", 422, "--owner", ""},
		{"operator", "POST", path + "/run?owner=alice", "", 201, `"owner":"alice"`, ""},
		{"alice", "POST", path + "/run", "", 201, `"delayed":"held"`, ""},
		{"alice", "POST", path + "/run", `{"data":"aGk="}`, 422, "the schedule's input", ""},
		{"operator", "GET", "/v1/audit", "", 200, `"run","target":"schedule alice/nightly"`, ""},
		{"operator", "PUT", path, spec, 422, "--owner", ""},
		{"operator", "GET", path, "", 422, "--owner", ""},
		{"operator", "DELETE", path, "", 422, "--owner", ""},
		{"operator", "PUT", path + "?owner=nobody", spec, 422, "no client", ""},
		{"operator", "PUT", path + "?owner=bob", `{"cron":"@yearly","kind":"report"}`, 200, `"owner":"bob"`, ""},
		{"bob", "GET", "/v1/schedules", "", 200, `"nightly"`, "alice"},
		{"operator", "GET", "/v1/schedules", "", 200, "of-alice", ""},
		{"operator", "GET", "/v1/schedules?owner=bob", "", 200, `"nightly"`, "alice"},
		{"bob", "DELETE", path, "", 204, "", ""},
		{"alice", "GET", path, "", 200, "of-alice", ""},
		{"operator", "DELETE", path + "?owner=alice", "", 204, "", ""},
		{"operator", "GET", "/v1/audit", "", 200, `"unschedule","target":"schedule alice/nightly"`, ""},
	} {
		status, body := o.do(c.who, c.method, c.path, c.body, "Content-Type", "application/json")
		hasUnwanted := c.lacks != "" && strings.Contains(body, c.lacks)
		if status != c.status || !strings.Contains(body, c.has) || hasUnwanted {
			t.Errorf("%s: %s %s: %d %s; want %d with %q and without %q", c.who, c.method, c.path, status, body, c.status, c.has, c.lacks)
		}
	}
}

func TestSchedule_isSetListedAndRemoved(t *testing.T) {
	s := startNode(t)
	const path = " /v1/schedules/nightly"
	const spec = `{"cron":" 30  2 1 JAN * ","zone":"Europe/Berlin","kind":"report","data":"aGk=","args":["-v"],"timeout":1.5,"max_backoff":90,"retries":0}`
	set := s.mustDo("PUT"+path, spec)
	const stored = `{"name":"nightly","cron":"30 2 1 JAN *","zone":"Europe/Berlin","catch_up":"24h","kind":"report","data":"aGk=","args":["-v"],"retries":0,"timeout":1.5,"max_backoff":"1m30s","next":[`
	if !strings.HasPrefix(set.body, stored) || strings.Count(set.body, "-01-01T02:30:00+01:00") != 3 {
		t.Errorf("got %s", set.body)
	}
	first := decodeAnswer[api.Schedule](t, set)
	if again := decodeAnswer[api.Schedule](t, s.mustDo("PUT"+path, spec)); !again.ChangedAt.Equal(first.ChangedAt) {
		t.Errorf("an unchanged schedule changed at %v", again.ChangedAt)
	}
	s.mustDo("PUT"+path, `{"cron":"@yearly","kind":"report"}`)
	if list := decodeAnswer[api.ScheduleList](t, s.mustDo("GET /v1/schedules", "")).Schedules; len(list) != 1 || list[0].Zone != "UTC" {
		t.Errorf("after an edit: %+v", list)
	}
	s.mustDo("DELETE"+path, "")
	for _, method := range []string{"GET", "DELETE"} {
		if a := s.do(method, path[1:], nil); a.status != http.StatusNotFound {
			t.Errorf("%s of a removed schedule: %d %s", method, a.status, a.body)
		}
	}
	for _, list := range []string{"/v1/jobs", "/v1/jobs?state=cancelled", "/v1/kinds", "/v1/runs", "/v1/ended", "/v1/status", "/metrics"} {
		if body := s.mustDo("GET "+list, "").body; strings.Contains(body, "#cron") {
			t.Errorf("%s shows the rows of schedules: %s", list, body)
		}
	}
}

func TestSchedule_invalidRequestNamesTheFieldAndStoresNothing(t *testing.T) {
	s := startNode(t)
	check := func(target, body, field string) {
		t.Helper()
		a := s.do("PUT", "/v1/schedules/"+target, strings.NewReader(body))
		if a.status != http.StatusUnprocessableEntity || !strings.Contains(a.body, `,"`+field+`"]`) {
			t.Errorf("%s %.80s: %d %s, want 422 for %s", target, body, a.status, a.body, field)
		}
	}
	const valid = `{"cron":"@daily","kind":"k"`
	check("a%20b", valid+"}", "name")
	check("x?owner=web", valid+"}", "owner")
	check("x?zone=UTC", valid+"}", "zone")
	check("x", `{"kind":"k"}`, "cron")
	check("x", `{"cron":"@daily"}`, "kind")
	for _, member := range []string{
		`"cron":"0 0 30 2 *"`, `"cron":"0 9 ? * 2-6"`, `"cron":5`, `"cron":""`, `"zone":"Local"`, `"zone":"Mars/Olympus"`, `"catch_up":"-1h"`, `"overlap":"yes"`,
		`"kind":"#cron"`, `"priority":10`, `"retries":101`, `"timeout":-1`, `"max_backoff":"2d"`, `"delay":"1h"`, `"group":"g"`,
		`"data":"?"`, `"data":"` + base64.StdEncoding.EncodeToString(make([]byte, 4097)) + `"`,
		`"args":["\u0000"]`, `"args":[{"base64":"/w=="}]`, `"args":["` + strings.Repeat("x", 5000) + `"]`,
	} {
		check("x", valid+","+member+"}", strings.Split(member, `"`)[1])
	}
	if body := s.mustDo("GET /v1/schedules", "").body; !strings.Contains(body, `"schedules":[]`) {
		t.Errorf("stored: %s", body)
	}
}

func TestSchedule_showsOnlyTheOptionsThatWereGiven(t *testing.T) {
	s := startNode(t)
	s.mustDo("PUT /v1/kinds/k/limit", `{"default_retries":7,"default_timeout":90,"default_max_backoff":"10m"}`)
	for _, options := range []string{``, `,"retries":0`, `,"timeout":0`, `,"retries":2,"timeout":90,"max_backoff":"10m"`} {
		spec := `{"cron":"@yearly","zone":"UTC","catch_up":"24h","kind":"k"` + options
		set := s.mustDo("PUT /v1/schedules/s", spec+"}")
		for _, a := range []answer{set, s.mustDo("GET /v1/schedules/s", ""), s.mustDo("GET /v1/schedules", "")} {
			for _, name := range []string{"retries", "timeout", "max_backoff"} {
				member := regexp.MustCompile(`"` + name + `":[^,}]*`)
				if got, want := member.FindString(a.body), member.FindString(spec); got != want {
					t.Errorf("got %q, want %q: %s", got, want, a.body)
				}
			}
		}
	}
}

func TestSchedule_runWithTheSameKeyReturnsTheSameJob(t *testing.T) {
	s := startNode(t)
	s.mustDo("PUT /v1/schedules/nightly", `{"cron":"@yearly","kind":"report"}`)
	first := s.do("POST", "/v1/schedules/nightly/run", nil, "Idempotency-Key: k")
	again := s.do("POST", "/v1/schedules/nightly/run", nil, "Idempotency-Key: k")
	if first.status != http.StatusCreated || again.status != http.StatusOK {
		t.Fatalf("got %d and %d, want 201 and 200: %s", first.status, again.status, first.body)
	}
	if got, want := again.header.Get("Location"), "/v1/jobs/"+decodeAnswer[api.Job](t, first).ID; got != want {
		t.Errorf("the second request leads to %s, want %s", got, want)
	}
}
