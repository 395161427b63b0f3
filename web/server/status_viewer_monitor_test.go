package server_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/web/api"
)

// Guarantee: credentials.
func TestMonitor_seesEveryKindButNoJob(t *testing.T) {
	t.Parallel()
	for _, clients := range []string{node.ClientsOwn, node.ClientsAll} {
		o := startServed(t, clients)
		id := o.id(o.do("alice", "POST", "/v1/kinds/mail/jobs?retries=0&name=secret&run=secret&label=secret", "secret"))
		header, _ := o.must("alice", "POST", "/v1/work/mail?worker=w", "")
		o.must("alice", "DELETE", "/v1/leases/"+header.Get(api.HeaderLease)+"?reason=secret", "")
		o.must("operator", "POST", "/v1/queue", `{"pause":true,"kind":"mail"}`, "Content-Type", "application/json")

		for path, want := range map[string]string{
			"/status":                     `"kind":"mail"`,
			"/v1/status":                  `"pauses":[{"kind":"mail"`,
			"/metrics":                    `workmanager_kind_jobs{kind="mail",state="failed"} 1`,
			"/v1/kinds":                   `"failed":1`,
			"/v1/kinds?kind=mail&limit=1": `"failed":1`,
		} {
			_, text := o.must("monitor", "GET", path, "")
			if !strings.Contains(text, want) {
				t.Errorf("--clients %s: %s lacks %s", clients, path, want)
			}
			for _, hidden := range []string{id, "secret", "alice", "#monitor", `"own_open_jobs"`} {
				if strings.Contains(text, hidden) {
					t.Errorf("--clients %s: %s has %s", clients, path, hidden)
				}
			}
		}
		for _, name := range slices.Sorted(maps.Keys(filterValues)) {
			status, text := o.do("monitor", "GET", "/v1/kinds?"+name+"="+url.QueryEscape(filterValues[name][0]), "")
			if (status == http.StatusOK) != (name == "kind") {
				t.Errorf("--clients %s, the filter %s: %d %s", clients, name, status, text)
			}
		}
	}
}

// kedaTrigger returns the request and the path into its JSON that the ScaledObject gives to KEDA.
func kedaTrigger(t *testing.T) (target, valueLocation string) {
	manifest, err := os.ReadFile(jobstest.Path("scripts/container/kubernetes-worker.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	m := regexp.MustCompile(`url: https://[^/]+(\S+)\s+valueLocation: (\S+)`).FindStringSubmatch(string(manifest))
	if m == nil {
		t.Fatal("the manifest has no url and valueLocation")
	}
	return m[1], m[2]
}

// valueAt returns the value at a path such as "a.0.b" in a JSON document, or nil.
func valueAt(t *testing.T, document, path string) (value any) {
	if err := json.Unmarshal([]byte(document), &value); err != nil {
		t.Fatal(err)
	}
	for step := range strings.SplitSeq(path, ".") {
		list, _ := value.([]any)
		object, _ := value.(map[string]any)
		value = object[step]
		if i, err := strconv.Atoi(step); err == nil && i < len(list) {
			value = list[i]
		}
	}
	return value
}

func TestDemand_asKEDAReadsIt(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	o := startServed(t, node.ClientsOwn)
	target, valueLocation := kedaTrigger(t)
	check := func(when, target string, want float64, callers ...string) {
		t.Helper()
		for _, who := range callers {
			_, text := o.must(who, "GET", target, "")
			if got := valueAt(t, text, valueLocation); got != want {
				t.Errorf("%s: %s gets %v from %s, want %v: %s", when, who, got, target, want, text)
			}
		}
	}
	checkTotal := func(when string, want float64) {
		t.Helper()
		check(when, target, want, "mailer", "monitor", "operator")
		check(when, "/v1/status", want, "monitor")
		gauge := fmt.Sprintf("workmanager_kind_demand{kind=\"mail\"} %v\n", want)
		if _, text := o.must("monitor", "GET", "/metrics", ""); !strings.Contains(text, gauge) {
			t.Errorf("%s: the metrics lack %s", when, gauge)
		}
	}
	submit := func(n int, who, query string) {
		for range n {
			o.must(who, "POST", "/v1/kinds/mail/jobs?"+query, "x")
		}
	}
	order := func(method, path, body string) {
		o.must("operator", method, path, body, "Content-Type", "application/json")
	}

	for _, target := range []string{target, "/v1/kinds?kind=sha512"} {
		check("no jobs", target, 0, "mailer", "monitor", "operator", "alice")
	}
	submit(1, "alice", "group=g")
	o.must("alice", "POST", "/v1/work/mail?lease=1h&worker=w", "")
	submit(2, "alice", "group=g") // held
	submit(1, "bob", "lease=1h&worker=w")
	submit(3, "alice", "")
	submit(2, "bob", "")
	submit(20, "bob", "delay=1h")
	checkTotal("2 running and 5 due", 7)
	check("own jobs", target, 4, "alice")
	check("own jobs", target, 3, "bob")
	check("own jobs", target, 0, "namesake")

	kindsOf := func(who, query string) []api.Kind {
		var l api.KindList
		_, text := o.must(who, "GET", "/v1/kinds?"+query, "")
		if err := json.Unmarshal([]byte(text), &l); err != nil {
			t.Fatal(err)
		}
		return l.Kinds
	}
	o.must("alice", "POST", "/v1/kinds/other/jobs", "x")
	for _, query := range []string{"kind=mail", "", "kind=other", "kind=mail&owner=alice", "kind=mail&owner=mailer", "kind=mail&label=l"} {
		want := kindsOf("namesake", query)
		if query == "kind=mail" {
			want[0].Demand = 7
		}
		if got := kindsOf("mailer", query); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: a token that serves mail gets %+v, want %+v", query, got, want)
		}
	}

	order("PUT", "/v1/kinds/mail/limit", `{"fair":true}`)
	checkTotal("fair", 7)
	order("PUT", "/v1/kinds/mail/limit", `{"concurrency":6}`)
	checkTotal("6 at once", 6)
	order("PUT", "/v1/kinds/mail/limit", `{"rate":"3/h"}`)
	checkTotal("3 an hour", 5)
	order("POST", "/v1/queue", `{"pause":true}`)
	checkTotal("paused", 2)
}
