package server_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node"
	"workmanager/web/api"
	"workmanager/web/server"
)

// filterValues has values for each filter parameter. Some match only alice's jobs, and some match bob's too.
var filterValues = map[string][]string{
	"owner":      {"alice", "bob"},
	"state":      {"failed", "retrying", "scheduled", "held", "queued", "leased"},
	"kind":       {"common", "alices"},
	"run":        {"common", "alices"},
	"label":      {"common", "alices"},
	"group":      {"common", "alices"},
	"name":       {"common-failed", "alices-failed"},
	"q":          {"common", "alices"},
	"error":      {"common", "alices"},
	"error_key":  {"common is broken", "alices is broken"},
	"error_text": {"common is broken", "alices is broken"},
	"since":      {"1h"},
}

// Guarantee: credentials.
func TestFilters_revealNothingOfAnotherClient(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	o := startOwners(t, "own", func(cfg *node.Config) { cfg.Workers = 0 })
	var requests []filterRequest
	for chunk := range slices.Chunk(filterRequests(t), tier.Repeats(7, 1)) {
		requests = append(requests, chunk[0])
	}
	askAll := func(who string) []string {
		replies := make([]string, len(requests))
		for i, r := range requests {
			status, body := o.do(who, r.method, r.target, r.body, "Content-Type", "application/json")
			if status >= 429 {
				t.Fatalf("%v: %d %s", r, status, body)
			}
			replies[i] = fmt.Sprint(status, " ", volatileMembers.ReplaceAllString(body, ""))
		}
		return replies
	}
	o.submitInEveryState("bob", "common")
	before := askAll("bob")
	o.submitInEveryState("alice", "common")
	o.submitInEveryState("alice", "alices")
	o.submit("alice", "hash job", endless)

	failures := 0
	for i, after := range askAll("bob") {
		if after == before[i] {
			continue
		}
		t.Errorf("%v depends on alice's jobs\nwithout them: %s\nwith them:    %s", requests[i], before[i], after)
		if failures++; failures == 5 {
			t.FailNow()
		}
	}
}

// volatileMembers matches the members that change with time, such as the worker that bob had a minute ago, and the
// estimates that all clients share.
var volatileMembers = regexp.MustCompile(`,?"(at|end|seconds|cursor|overdue|unserved|\w+_seconds)":("[^"]*"|[\d.e-]+|true)|"bob-worker"|"steps":\[[^\]]*\]`)

type filterRequest struct{ method, target, body string }

// filterRequests returns requests for every route that takes a filter or describes a kind. Each route gets every single
// filter, alone and with an owner, and each of those with a state.
func filterRequests(t *testing.T) (all []filterRequest) {
	names := append(slices.Sorted(maps.Keys(new(api.JobFilter).Params())), "error_key")
	for _, name := range names {
		if filterValues[name] == nil {
			t.Fatalf("filterValues lacks the filter %s", name)
		}
	}
	table := server.NewWithStubs(server.Config{Limits: jobs.DefaultLimits()})
	for _, pattern := range table.Patterns() {
		path, isGet := strings.CutPrefix(pattern, "GET ")
		accepted := slices.DeleteFunc(slices.Clone(table.QueryParams(pattern)), func(name string) bool { return filterValues[name] == nil })
		if !isGet || len(accepted) == 0 && !strings.HasPrefix(path, "/v1/kinds/") {
			continue
		}
		for _, query := range filterQueries(accepted) {
			for _, name := range []string{"common", "alices"} {
				target := strings.NewReplacer("{kind}", name, "{name}", name).Replace(path) + "?" + query.Encode()
				all = append(all, filterRequest{"GET", target, ""})
			}
		}
	}
	for _, query := range filterQueries(names) {
		filter := api.JobFilter{ErrorKeys: query["error_key"]}
		for name, value := range filter.Params() {
			*value = query.Get(name)
		}
		for _, do := range []string{api.DoCancel, api.DoPurge, api.DoRetry, api.DoReschedule} {
			body, err := json.Marshal(api.ActionRequest{Do: do, Filter: &filter, DryRun: true})
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, filterRequest{"POST", "/v1/jobs/actions", string(body)})
		}
	}
	return slices.Compact(all)
}

func filterQueries(names []string) []url.Values {
	// with returns the queries, and each of them extended by each value of one of the given filters.
	with := func(queries []url.Values, filters ...string) []url.Values {
		extended := queries
		for _, name := range filters {
			if !slices.Contains(names, name) {
				continue
			}
			for _, value := range filterValues[name] {
				for _, query := range queries {
					query = maps.Clone(query)
					query.Set(name, value)
					extended = append(extended, query)
				}
			}
		}
		return extended
	}
	others := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == "owner" || name == "state" })
	return with(with(with([]url.Values{{}}, others...), "owner"), "state")
}

// submitInEveryState gives a client a live run, a schedule, and a job in each state, all tagged with one word.
func (o *owners) submitInEveryState(who, word string) {
	o.t.Helper()
	submit := func(name, options string) string {
		query := fmt.Sprintf("?run=%s&label=%[1]s&name=%[1]s-%s%s", word, name, options)
		return o.id(o.do(who, "POST", "/v1/kinds/"+word+"/jobs"+query, who+name))
	}
	lease := func(name, options string) string {
		submit(name, options)
		header, _ := o.must(who, "POST", "/v1/work/"+word+"?lease=1h&worker="+who+"-worker", "")
		return "/v1/leases/" + header.Get(api.HeaderLease)
	}
	reason := "?reason=" + url.QueryEscape(word+" is broken")
	o.must(who, "PUT", lease("completed", ""), "output")
	o.must(who, "DELETE", lease("failed", "&retries=0")+reason, "")
	o.must(who, "DELETE", lease("retrying", "&retries=3")+reason+"&retry_after=1h", "")
	lease("leased", "&group="+word)
	submit("held", "&group="+word)
	submit("scheduled", "&delay=1h")
	submit("queued", "")
	o.must(who, "DELETE", "/v1/jobs/"+submit("cancelled", ""), "")
	o.must(who, "PUT", "/v1/schedules/"+word, `{"cron":"0 0 1 1 *","kind":"`+word+`"}`, "Content-Type", "application/json")
	if who == "alice" { // bob's run would cease to be live during the test
		beat := fmt.Sprintf(`{"run":"%s~1","invocation":"1","kind":%[1]q,"total":25}`, word)
		o.must(who, "POST", "/v1/runs/heartbeat", beat, "Content-Type", "application/json")
	}
}
