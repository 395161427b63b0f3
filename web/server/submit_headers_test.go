package server_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/web/api"
	"workmanager/web/server"
)

// privateValue is the value of a header that only a lease may show.
const privateValue = "zq7private"

// leaseOne leases one job of a kind as who.
func (o *owners) leaseOne(who, kind string) api.BatchJob {
	o.t.Helper()
	_, body := o.must(who, "POST", "/v1/work/"+kind+"?jobs=1&lease=10m", "")
	var batch api.LeaseBatch
	if err := json.Unmarshal([]byte(body), &batch); err != nil || len(batch.Jobs) != 1 {
		o.t.Fatalf("%s leases %q: %v", who, body, err)
	}
	return batch.Jobs[0]
}

func formEncoded(headers map[string]string) string {
	form := url.Values{}
	for name, value := range headers {
		form.Set(name, value)
	}
	return form.Encode()
}

// Guarantee: applications.
func TestJobHeaders_reachTheLeaseFromEveryRoute(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	o := startLeases(t, node.ClientsOwn)
	for _, want := range []map[string]string{
		{"traceparent": "00-7f3a-01", "Traceparent": "", "a b&c=ü": "x+y; 100%\r\n\x00€"},
		{"ab": strings.Repeat("\x01", jobs.MaxHeadersBytes-2)},
	} {
		job, err := json.Marshal(map[string]any{"kind": "prog", "headers": want})
		if err != nil {
			t.Fatal(err)
		}
		form := []string{api.HeaderHeaders, formEncoded(want)}
		for _, c := range []struct {
			method, path, body string
			header             []string
		}{
			{"POST", "/v1/kinds/prog/jobs", "", form},
			{"POST", "/v1/kinds/prog/run?wait=0", "", form},
			{"PUT", "/enqueue?kind=prog", "in", form},
			{"PUT", "/v1/run/prog?wait=0", "in", form},
			{"POST", "/v1/jobs?kind=prog", "in", form},
			{"POST", "/v1/jobs", `{"kind":"prog"}`, append([]string{"Content-Type", "application/json"}, form...)},
			{"POST", "/v1/jobs/raw", `{"kind":"prog"}` + "\n", form},
			{"POST", "/v1/jobs", string(job), []string{"Content-Type", "application/json"}},
			{"POST", "/v1/jobs/raw", string(job) + "\n", nil},
			{"POST", "/v1/jobs/batch", string(job) + "\n", nil},
			{"POST", "/v1/jobs/batch?jobs=true", string(job) + "\n", nil},
		} {
			status, head, body := o.ask("alice", c.method, c.path, c.body, c.header...)
			if status/100 != 2 && status != http.StatusGatewayTimeout { // wait=0 ends before the job
				t.Fatalf("%s: %d %v %s", c.path, status, head, body)
			}
			leased := o.leaseOne("w1", "prog")
			var described api.LeasedJob
			_, body = o.must("w1", "GET", "/v1/leases/"+leased.Lease, "")
			if err := json.Unmarshal([]byte(body), &described); err != nil {
				t.Fatal(err)
			}
			if !maps.Equal(leased.Headers, want) || !maps.Equal(described.Headers, want) {
				t.Errorf("%s: the lease has %q and then %q, want %q", c.path, leased.Headers, described.Headers, want)
			}
			o.must("w1", "PUT", "/v1/leases/"+leased.Lease, "")
		}
	}
}

func TestJobHeaders_repeatedKeyKeepsTheFirst(t *testing.T) {
	t.Parallel()
	o := startOwners(t, node.ClientsOwn)
	submit := func(headers string) string {
		return o.id(o.do("alice", "POST", "/v1/kinds/k/jobs", "in", api.HeaderIdempotencyKey, "order-1", api.HeaderHeaders, headers))
	}
	first := submit("try=1")
	if second, third := submit("try=2"), submit(""); second != first || third != first {
		t.Errorf("one key made the jobs %s, %s and %s", first, second, third)
	}
	if got := o.leaseOne("alice", "k").Headers; got["try"] != "1" {
		t.Errorf("the lease has %v, want try=1", got)
	}
}

func TestJobHeaders_invalidAreRefusedWithoutQuotingAValue(t *testing.T) {
	t.Parallel()
	o := startOwners(t, node.ClientsOwn)
	check := func(method, path, body string, header ...string) {
		t.Helper()
		status, text := o.do("alice", method, path, body, header...)
		if status != http.StatusUnprocessableEntity || !strings.Contains(text, "headers") || strings.Contains(text, privateValue) {
			t.Errorf("%s %.80q %.80q: %d %s", path, body, header, status, text)
		}
	}
	tooLong := privateValue + strings.Repeat("x", jobs.MaxHeadersBytes-len(privateValue))
	for _, form := range []string{"=V", "a=V%zz", "a=V;b=c", "a=V%ff", "%ff=V", "a=" + tooLong} {
		check("POST", "/v1/kinds/k/jobs", "", api.HeaderHeaders, strings.Replace(form, "V", privateValue, 1))
		check("PUT", "/enqueue?kind=k", "", api.HeaderHeaders, strings.Replace(form, "V", privateValue, 1))
	}
	isJSON := []string{"Content-Type", "application/json"}
	for _, member := range []string{`"V"`, `["V"]`, `{"":"V"}`, `{"a":1}`, `{"a":null}`, `{"a":["V"]}`, "{\"a\":\"V\xff\"}", `{"a":"` + tooLong + `"}`} {
		check("POST", "/v1/jobs", `{"kind":"k","headers":`+strings.Replace(member, "V", privateValue, 1)+`}`, isJSON...)
	}
	check("POST", "/v1/jobs", `{"data":"aGk=","iterations":5,"headers":{"a":"b"}}`, isJSON...)
	check("PUT", "/v1/schedules/s", `{"cron":"@daily","kind":"k","headers":{"a":"b"}}`, isJSON...)
	check("POST", "/v1/kinds/k/jobs?headers=a", "")
	half := tooLong[:jobs.MaxHeadersBytes/2]
	check("POST", "/v1/jobs/raw", `{"kind":"k","headers":{"a":"`+half+`"}}`+"\n", api.HeaderHeaders, "b="+half)
	if status, body := o.do("alice", "POST", "/v1/work/k", ""); status != http.StatusNoContent {
		t.Errorf("a refused job was stored: %d %s", status, body)
	}
}

func TestJobHeaders_ofTheBodyAndTheRequestAreMerged(t *testing.T) {
	t.Parallel()
	o := startOwners(t, node.ClientsOwn)
	o.must("alice", "POST", "/v1/jobs", `{"kind":"k","headers":{"a":"body","b":"body"}}`, "Content-Type", "application/json", api.HeaderHeaders, "b=request&c=request")
	if got, want := o.leaseOne("alice", "k").Headers, (map[string]string{"a": "body", "b": "body", "c": "request"}); !maps.Equal(got, want) {
		t.Errorf("the lease has %v, want %v", got, want)
	}
}

func TestJobHeaders_ofAHashJobOrABatchCauseAWarning(t *testing.T) {
	t.Parallel()
	o := startOwners(t, node.ClientsOwn)
	for _, c := range [][3]string{{"PUT", "/enqueue?iterations=1", "in"}, {"POST", "/v1/jobs/batch", `{"kind":"k"}` + "\n"}} {
		head, _ := o.must("alice", c[0], c[1], c[2], api.HeaderHeaders, "a=b")
		if !strings.Contains(head.Get(api.HeaderWarning), api.HeaderHeaders+" was ignored") {
			t.Errorf("%s: the response has %v", c[1], head)
		}
	}
}

// Guarantee: credentials.
func TestJobHeaders_appearOnlyInALease(t *testing.T) {
	jobstest.SkipIfRace(t)
	t.Parallel()
	o := startOwners(t, node.ClientsOwn)
	check := func(who, method, path, body string, header ...string) (int, string) {
		t.Helper()
		status, head, text := o.ask(who, method, path, body, header...)
		if strings.Contains(fmt.Sprint(head, text), privateValue) {
			t.Errorf("%s, %s %s shows a header: %v %s", who, method, path, head, text)
		}
		return status, text
	}
	submit := func() string {
		return o.id(check("alice", "POST", "/v1/kinds/k/jobs?run=r&label=l", "in", api.HeaderHeaders, "a="+privateValue))
	}
	var ids []string
	var leased api.BatchJob
	for _, report := range []struct{ method, query string }{{"PUT", ""}, {"DELETE", "?final=true&reason=broken"}, {"POST", "?lease=10m"}} {
		ids = append(ids, submit())
		leased = o.leaseOne("alice", "k")
		if status, body := check("alice", report.method, "/v1/leases/"+leased.Lease+report.query, ""); status != http.StatusOK {
			t.Fatalf("%s: %d %s", report.method, status, body)
		}
	}
	ids = append(ids, submit())
	o.until("alice", o.submit("alice", "progress ends an event stream", endless), "leased")
	check("bob", "GET", "/v1/leases/"+leased.Lease, "")

	paths := map[string]bool{"/v1/jobs?kind=k": true}
	for _, id := range ids {
		paths["/v1/jobs/"+id+"?details=true"] = true
		for _, pattern := range server.New(server.Config{Limits: jobs.DefaultLimits()}).Patterns() {
			path, isGet := strings.CutPrefix(pattern, "GET ")
			if isGet {
				paths[strings.NewReplacer("{id}", id, "{kind}", "k", "{run}", "r", "{$}", "").Replace(path)] = true
			}
		}
	}
	for path := range paths {
		check("operator", "GET", path, "")
	}
	if strings.Contains(o.log.String(), privateValue) {
		t.Error("the log shows a header")
	}
}

func TestStatus_keyScopeDeterminesTheID(t *testing.T) {
	t.Parallel()
	o := startOwners(t, node.ClientsOwn, func(cfg *node.Config) { cfg.Cluster = "shop" })
	for _, who := range []string{"alice", "bob", "operator"} {
		var st api.Status
		_, body := o.must(who, "GET", "/v1/status", "")
		if err := json.Unmarshal([]byte(body), &st); err != nil {
			t.Fatal(err)
		}
		id := o.id(o.do(who, "POST", "/v1/kinds/k/jobs", "", api.HeaderIdempotencyKey, "order-1"))
		if want := jobs.KeyID(st.KeyScope.Cluster, st.KeyScope.Owner, "order-1"); id != want.String() {
			t.Errorf("%s: the job is %s, but %+v gives %s", who, id, st.KeyScope, want)
		}
	}
}
