package server_test

import (
	"path"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/client"
)

func TestGroup_isAcceptedInEveryForm(t *testing.T) {
	s := startNode(t)
	const key = "ż &=/"
	for mode, option := range map[jobs.GroupMode]string{jobs.Ordered: "", jobs.Unique: "unique", jobs.Parallel: "parallel"} {
		query, members := "group=%C5%BC+%26%3D/", `"group":"`+key+`"`
		if option != "" {
			query += "&" + option + "=true"
			members += `,"` + option + `":true`
		}
		ids := []string{
			decodeAnswer[api.Job](t, s.mustDo("POST /v1/kinds/k/jobs?"+query, "x")).ID,
			s.do("POST", "/v1/kinds/k/run?wait=0&"+query, strings.NewReader("x")).header.Get(api.HeaderJob),
			s.submitLines(`{"kind":"k",` + members + `}`)[0].ID,
		}
		for route, media := range envelopeRoutes {
			ids = append(ids, decodeAnswer[struct{ ID string }](t, s.mustDo("POST "+route, `{"kind":"k",`+members+`}`, media)).ID)
		}
		for i, id := range ids {
			j := decodeAnswer[api.Job](t, s.mustDo("GET /v1/jobs/"+id, ""))
			if j.Group != key || j.Unique != (mode == jobs.Unique) || j.Parallel != (mode == jobs.Parallel) {
				t.Errorf("%s, form %d: got %+v", query, i, j)
			}
		}

		c := &client.Client{URLs: []string{s.URL}}
		defer c.Close()
		for _, task := range []client.Task{{}, {Input: client.Bytes([]byte("x"))}, {Delay: time.Hour}, {Env: map[string]string{"A": "b"}}} {
			task.Kind, task.Group = "k", key
			task.Unique, task.Parallel = mode == jobs.Unique, mode == jobs.Parallel
			v, err := c.Submit(t.Context(), task)
			if err != nil || v.Task.Group != (jobs.Group{Key: key, Mode: mode}) {
				t.Errorf("Submit(%+v) = %+v, %v", task, v.Task, err)
			}
		}
	}
}

func TestGroup_invalidCombinationStoresNothing(t *testing.T) {
	s := startNode(t)
	long := strings.Repeat("g", jobs.MaxGroupBytes+1)
	refuse := func(url, body, field string, headers ...string) {
		t.Helper()
		a := s.do("POST", url, strings.NewReader(body), headers...)
		hasExample := strings.Contains(a.body, "example") || strings.Contains(a.body, "as in")
		if !strings.Contains(a.body, `"status":422`) || !strings.Contains(a.body, `,"`+field+`"]`) || !hasExample {
			t.Errorf("%s %s: %d %s, want 422 with an example for %s", url, body, a.status, a.body, field)
		}
	}
	for _, tc := range []struct{ query, members, field string }{
		{"group=", `"group":""`, "group"},
		{"group=" + long, `"group":"` + long + `"`, "group"},
		{"group=a%00", `"group":"a\u0000"`, "group"},
		{"unique=true", `"unique":true`, "unique"},
		{"parallel=1", `"parallel":true,"group":null`, "parallel"},
		{"group=g&unique=true&parallel=true", `"group":"g","unique":true,"parallel":true`, "parallel"},
	} {
		refuse("/v1/kinds/k/jobs?"+tc.query, "x", tc.field)
		refuse("/v1/kinds/k/run?"+tc.query, "x", tc.field)
		for route, media := range envelopeRoutes {
			refuse(route, `{"kind":"k",`+tc.members+`}`, tc.field, media)
		}
	}
	const unique, header = `{"kind":"k","group":"g","unique":true}`, api.HeaderIdempotencyKey + ": a"
	refuse("/v1/kinds/k/jobs?group=g&lease=1m", "x", "lease")
	refuse("/v1/kinds/k/jobs?group=g&arch=none", "x", "arch")
	refuse("/v1/kinds/k/jobs?group=g&unique=true", "x", api.HeaderIdempotencyKey, header)
	refuse("/v1/kinds/k/run?group=g&unique=true", "x", api.HeaderIdempotencyKey, header)
	for route, media := range envelopeRoutes {
		refuse(route+"?lease=1m", `{"kind":"k","group":"g","parallel":true}`, "lease", media)
		refuse(route, `{"kind":"k","group":"g","unique":true,"key":"a"}`, "key", media)
		if route != "/v1/jobs/batch" {
			refuse(route, unique, api.HeaderIdempotencyKey, media, header)
		}
		if route != "/v1/jobs/raw" {
			refuse(route, `{"data":"eA==","iterations":5,"group":"g"}`, "group", media)
		}
	}
	if list := decodeAnswer[api.JobList](t, s.mustDo("GET /v1/jobs", "")); len(list.Jobs) > 0 {
		t.Errorf("stored: %+v", list.Jobs)
	}

	// A batch's own key does not apply to a unique line.
	for range 2 {
		line := decodeAnswer[api.BatchLine](t, s.mustDo("POST /v1/jobs/batch", unique, envelopeRoutes["/v1/jobs/batch"], header))
		if line.Error != nil || line.Existed {
			t.Errorf("got %+v, want a new job", line)
		}
	}
}

func TestExplain_namesWhatAHeldJobWaitsFor(t *testing.T) {
	s := startNode(t)
	check := func(job, want string) {
		t.Helper()
		if got := decodeAnswer[api.Explanation](t, s.mustDo("GET "+job+"/explain", "")).Text; !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	first := s.submitted(t, "k", "group=acct-7")
	second := s.submitted(t, "k", "group=acct-7&unique=true")
	if j := decodeAnswer[api.Job](t, s.mustDo("GET "+second, "")); j.Delayed != api.DelayedHeld {
		t.Errorf("got %+v, want a held job", j)
	}
	waiting := "Waiting for job " + path.Base(first) + " of group acct-7, which "
	check(second, waiting+"is queued.")
	lease := s.mustDo("POST /v1/work/k", "").header.Get(api.HeaderLease)
	check(second, waiting+"is running.")
	s.mustDo("DELETE /v1/leases/"+lease+"?reason=broken&retry_after=1h", "")
	check(second, waiting+"retries in ")
	s.submitted(t, "k", "group=acct-7&unique=true")
	check(second, "Replaced by a later job.")

	for range 3 {
		s.submitted(t, "part", "group=import-7&parallel=true")
	}
	check(s.submitted(t, "sum", "group=import-7"), "Waiting for 3 parallel jobs of group import-7.")

	member := s.submitted(t, "part", "group=import-8&parallel=true&delay=1h")
	why := decodeAnswer[api.Explanation](t, s.mustDo("GET "+s.submitted(t, "sum", "group=import-8")+"/explain", ""))
	if want := path.Base(member) + ", which starts in "; !strings.Contains(strings.Join(why.Reasons, " "), want) {
		t.Errorf("got %q, want %q", why.Reasons, want)
	}
}
