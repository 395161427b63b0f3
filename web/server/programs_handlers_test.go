package server_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/registry"
	"workmanager/node"
	nodefleet "workmanager/node/service/fleet"
	"workmanager/node/service/keys"
	"workmanager/web/api"
	"workmanager/web/server"
)

const (
	startScript = "#!/bin/sh\n"
	// appRegistration serves alice's jobs of two kinds.
	appRegistration = `{"command":["cat"],"serves":["thumb","publish"],"as":"alice","timeout":60}`
)

// fleetKeys returns the keys of a node of the pair, as its fleet uses them.
func (o *owners) fleetKeys(name string) *keys.Keys {
	o.t.Helper()
	k, err := keys.Open(keys.Files{Dir: filepath.Join(o.dir, name)}, time.Now, slog.New(slog.DiscardHandler))
	if err != nil {
		o.t.Fatal(err)
	}
	return k
}

// startHandlers returns a node with the sandboxed program "prog", and the enrolled workers "outside",
// "process" and "instance". The last two belong to the fleet.
func startHandlers(t *testing.T, runs registry.FleetRuns) *owners {
	o := startOwners(t, node.ClientsOwn, func(cfg *node.Config) {
		cfg.Fleet = nodefleet.Config{Kind: nodefleet.Process, MaxWorkers: nodefleet.Nothing, Runs: runs}
		if _, _, err := keys.CreateToken(filepath.Dir(cfg.Keys.Dir), keys.Operator, "ops", 0, time.Now()); err != nil {
			t.Fatal(err)
		}
	})
	k := o.fleetKeys("b")
	o.enrol("outside", "p-outside")
	o.tokens["process"], _, _ = k.Admit("p-1")
	o.tokens["instance"], _, _ = k.EnrolInstance("i-0123456789abcdef0")
	o.must("operator", "PUT", "/v1/programs/prog", `{"command":["cat"]}`)
	return o
}

func (o *owners) orders(who string) []api.HandlerProgram {
	o.t.Helper()
	_, body := o.must(who, "POST", "/worker/handlers", `{"needs_credentials":true}`, "Content-Type", "application/json")
	var got api.HandlerOrders
	if err := json.Unmarshal([]byte(body), &got); err != nil {
		o.t.Fatal(err)
	}
	return got.Programs
}

// leaseAll leases until no job is left, releases the jobs, and returns their sorted names.
func (o *owners) leaseAll(who, target string) (names []string) {
	o.t.Helper()
	var tickets []string
	for {
		status, head, body := o.ask(who, "POST", target, "")
		if status == http.StatusOK {
			names, tickets = append(names, head.Get(api.HeaderName)), append(tickets, head.Get(api.HeaderLease))
			continue
		}
		var batch api.LeaseBatch
		if status != http.StatusCreated || json.Unmarshal([]byte(body), &batch) != nil {
			if status >= 500 {
				o.t.Errorf("%s, %s: %d %s", who, target, status, body)
			}
			break
		}
		for _, j := range batch.Jobs {
			names, tickets = append(names, j.Name), append(tickets, j.Lease)
		}
	}
	if len(tickets) == 0 {
		return nil
	}
	o.must(who, "GET", "/v1/leases/"+tickets[0]+"/input", "")
	releases := ""
	for _, ticket := range tickets {
		releases += `{"lease":"` + ticket + `","back":true}` + "\n"
	}
	o.must(who, "POST", "/v1/leases", releases)
	slices.Sort(names)
	return names
}

// handlerRequest is a request for jobs in TestHandlers_whoGetsWhichJobs.
type handlerRequest struct {
	runs  registry.FleetRuns
	who   string
	kinds []string // nil for any
	as    string

	isAnyRoute bool // POST /v1/work
}

// gets is the model of who may lease a job.
func (r handlerRequest) gets(owner, kind string) bool {
	if r.kinds != nil && !slices.Contains(r.kinds, kind) {
		return false
	}
	switch r.who {
	case "operator":
		return !r.isAnyRoute
	case "alice", "bob":
		return owner == r.who && (r.kinds != nil || kind != "prog")
	case "outside":
		return kind == "prog"
	}
	if r.as == "" {
		return kind == "prog" && r.runs != registry.RunsHandlers
	}
	isServed := kind == "thumb" || kind == "publish"
	return isServed && r.kinds != nil && r.as == "alice" && owner == "alice" && r.runs != registry.RunsPrograms
}

// Guarantee: credentials.
func TestHandlers_whoGetsWhichJobs(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	t.Parallel()
	for _, runs := range []registry.FleetRuns{registry.RunsPrograms, registry.RunsHandlers, registry.RunsBoth} {
		t.Run(runs.String(), func(t *testing.T) {
			t.Parallel()
			o := startHandlers(t, runs)
			if runs.Handlers() { // TestHandlers_modeHoldsForAReplicatedProgram has the other case
				o.must("operator", "PUT", "/v1/programs/app", appRegistration)
			}
			var all []string
			for _, owner := range []string{"alice", "bob", "operator"} {
				for _, kind := range []string{"app", "prog", "publish", "thumb"} {
					all = append(all, owner+"."+kind)
					o.must(owner, "POST", "/v1/kinds/"+kind+"/jobs?run=r&name="+owner+"."+kind, "x")
				}
			}
			routes := map[string][]string{
				"/v1/work?":                        nil,
				"/v1/work?kind=thumb&":             {"thumb"},
				"/v1/work/thumb?":                  {"thumb"},
				"/v1/work/app?":                    {"app"},
				"/v1/work/prog?":                   {"prog"},
				"/v1/work/app,prog,publish,thumb?": {"app", "prog", "publish", "thumb"},
			}
			for _, who := range []string{"alice", "bob", "operator", "outside", "process", "instance"} {
				for route, kinds := range routes {
					for _, as := range []string{"", "alice", "bob"} {
						want := slices.DeleteFunc(slices.Clone(all), func(name string) bool {
							owner, kind, _ := strings.Cut(name, ".")
							return !handlerRequest{runs, who, kinds, as, strings.HasPrefix(route, "/v1/work?")}.gets(owner, kind)
						})
						for _, batch := range []string{"", "&jobs=5"} {
							target := route + "as=" + as + batch
							if got := o.leaseAll(who, target); !slices.Equal(got, want) {
								t.Errorf("%s gets %q from %s, want %q", who, got, target, want)
							}
						}
					}
				}
			}
		})
	}
}

func TestHandlers_ordersAndFiles(t *testing.T) {
	t.Parallel()
	o := startHandlers(t, registry.RunsBoth)
	sum := valueOf(startScript)
	o.must("operator", "PUT", "/v1/contents/"+sum, startScript)
	files := `"files":[{"path":"app/start.sh","executable":true,"sha512":"` + sum + `"}]`
	o.must("operator", "PUT", "/v1/programs/boxed", `{"command":["cat"],`+files+`}`)
	for slots := range 2 {
		o.must("operator", "PUT", "/v1/programs/app", fmt.Sprintf(`{"command":["./app/start.sh"],"serves":["thumb"],"as":"alice","slots":%d,%s}`, slots, files))
	}
	for _, who := range []string{"process", "instance"} {
		got := o.orders(who)
		if len(got) != 1 || got[0].Kind != "app@2" || got[0].Slots != 1 || got[0].Command[0] != got[0].Files[0].Path {
			t.Fatalf("%s is told to run %+v", who, got)
		}
		if _, text := o.must(who, "GET", "/worker/handlers/app@1/files/"+sum, ""); text != startScript {
			t.Errorf("%s downloads %q", who, text)
		}
	}
	if _, body := o.must("process", "POST", "/worker/handlers", `{}`, "Content-Type", "application/json"); strings.Contains(body, `"credential"`) {
		t.Errorf("a credential that nobody asked for: %s", body)
	}
	for _, c := range []struct {
		who, method, path string
		want              int
	}{
		{"outside", "POST", "/worker/handlers", 403},
		{"outside", "GET", "/worker/handlers/app@2/files/" + sum, 403},
		{"process", "GET", "/worker/handlers/boxed@1/files/" + sum, 404},
		{"process", "GET", "/worker/handlers/app@2/files/" + valueOf("other"), 404},
	} {
		if status, body := o.do(c.who, c.method, c.path, `{}`, "Content-Type", "application/json"); status != c.want {
			t.Errorf("%+v: %d %s", c, status, body)
		}
	}
	for who, want := range map[string]bool{"operator": true, "alice": true, "bob": false} {
		if _, body := o.must(who, "GET", "/v1/programs", ""); strings.Contains(body, "app@2") != want {
			t.Errorf("%s lists %s", who, body)
		}
	}
	o.must("operator", "DELETE", "/v1/programs/app@2", "")
	if got := o.orders("process"); len(got) != 1 || got[0].Kind != "app@1" {
		t.Errorf("after the rollback: %+v", got)
	}
	o.must("operator", "POST", "/v1/quarantine?do=add&worker=p-1", "")
	if got := o.orders("process"); len(got) != 0 {
		t.Errorf("a quarantined worker gets %+v", got)
	}
}

// Guarantee: credentials.
func TestHandlers_credentialIsTheClientsUntilItsTokenEnds(t *testing.T) {
	t.Parallel()
	o := startHandlers(t, registry.RunsHandlers)
	o.must("operator", "PUT", "/v1/programs/app", appRegistration)
	first := o.orders("instance")[0]
	o.tokens["handler"] = first.Credential
	id := o.id(o.do("handler", "POST", "/v1/kinds/thumb/jobs?name=follow-up", "x", api.HeaderIdempotencyKey, "k"))
	if again := o.id(o.do("alice", "POST", "/v1/kinds/thumb/jobs?name=follow-up", "x", api.HeaderIdempotencyKey, "k")); again != id {
		t.Errorf("the same key gives the jobs %s and %s", id, again)
	}
	bobs := o.id(o.do("bob", "POST", "/v1/kinds/thumb/jobs", "x"))
	if status, _ := o.do("handler", "GET", "/v1/jobs/"+bobs, ""); status != http.StatusNotFound {
		t.Errorf("bob's job: %d", status)
	}
	for _, pattern := range server.New(server.Config{Limits: jobs.DefaultLimits()}).Patterns() {
		method, path, _ := strings.Cut(pattern, " ")
		if path == "" || strings.ContainsAny(rights[pattern], "cn") {
			continue
		}
		if status, body := o.do("handler", method, strings.NewReplacer("{", "", "}", "").Replace(path), ""); status != http.StatusForbidden {
			t.Errorf("%s: %d %s", pattern, status, body)
		}
	}
	k := o.fleetKeys("a")
	if _, _, ok := k.Login(first.Credential); ok {
		t.Error("the credential logs in")
	}
	if _, _, ok := k.Enrol(first.Credential, "i-0123456789abcdef0"); ok {
		t.Error("the credential enrols")
	}

	if err := keys.RevokeToken(o.dir, first.TokenID); err != nil {
		t.Fatal(err)
	}
	jobstest.Await(t, func() int { return len(o.orders("instance")) }, func(n int) bool { return n == 0 })
	if status, _ := o.do("handler", "GET", "/v1/jobs/"+id, ""); status != http.StatusUnauthorized {
		t.Errorf("the credential of a revoked token: %d", status)
	}
	if got := o.leaseAll("instance", "/v1/work/thumb?as=alice"); got != nil {
		t.Errorf("handlers without a credential get %q", got)
	}
	if _, body := o.must("operator", "GET", "/v1/programs", ""); !strings.Contains(body, "token create --role client --name alice") {
		t.Errorf("the list does not explain it: %s", body)
	}

	if _, _, err := keys.CreateToken(o.dir, keys.Client, "alice", 0, time.Now(), keys.Serving([]string{"thumb"})); err != nil {
		t.Fatal(err)
	}
	if head, _ := o.must("instance", "POST", "/v1/work/thumb?as=alice&wait=25s", ""); head.Get(api.HeaderJob) != id {
		t.Fatalf("a waiting worker gets %q after the new token, want %s", head.Get(api.HeaderJob), id)
	}
	second := o.orders("instance")[0]
	if o.tokens["handler"] = second.Credential; second.TokenID == first.TokenID {
		t.Error("the token's ID has not changed")
	}
	if status, _ := o.do("handler", "POST", "/v1/work/thumb", ""); status != http.StatusNoContent {
		t.Errorf("the credential serves bob's job, like its token: %d", status)
	}
}

func TestHandlers_refusedRegistrationNamesCauseAndRemedy(t *testing.T) {
	t.Parallel()
	if _, body := startHandlers(t, registry.RunsPrograms).do("operator", "PUT", "/v1/programs/app", appRegistration); !strings.Contains(body, "--fleet-runs handlers") {
		t.Errorf("without the opt-in: %s", body)
	}
	o := startHandlers(t, registry.RunsHandlers)
	o.must("operator", "PUT", "/v1/programs/app", appRegistration)
	o.must("operator", "PUT", "/v1/programs/mail", `{"command":["cat"],"serves":["mail","sms@2"],"as":"bob"}`)
	expect := func(name, fields, want string) {
		t.Helper()
		status, body := o.do("operator", "PUT", "/v1/programs/"+name, `{"command":["cat"]`+fields+`}`)
		if status/100 != 4 || !strings.Contains(body, want) {
			t.Errorf("%s%s: %d %s, want %q", name, fields, status, body, want)
		}
	}
	for _, c := range [][3]string{
		{"new", `,"serves":["k"]`, "--as web"},
		{"new", `,"serves":["k"],"as":"carol"`, "token create --role client --name carol"},
		{"new", `,"serves":["k"],"as":"ops"`, "has no valid token"},
		{"new", `,"as":"alice"`, "name the kinds"},
		{"new", `,"slots":2`, "name the kinds"},
		{"new", `,"serves":["k"],"as":"alice","cores":2`, "--slots and --max-rss"},
		{"new", `,"serves":["k"],"as":"alice","memory":1000000000`, "--slots and --max-rss"},
		{"new", `,"serves":["k"],"as":"alice","slots":-1`, "not from 1 to"},
		{"new", `,"serves":["k","k"],"as":"alice"`, "twice"},
		{"new", `,"serves":["a,b"],"as":"alice"`, "a kind has only"},
		{"new", `,"serves":["@pause"],"as":"alice"`, "reserved"},
		{"new", `,"serves":["prog"],"as":"alice"`, "program rm prog"},
		{"new", `,"serves":["prog@7"],"as":"alice"`, "program rm prog"},
		{"new", `,"serves":["thumb"],"as":"bob"`, "already served by app@1"},
		{"thumb", ``, "served by app@1"},
		{"sms", ``, "served by mail@1"},
		{"app", ``, "give --serves"},
		{"prog", `,"serves":["k"],"as":"alice"`, "program rm prog"},
		{"app@1", `,"serves":["thumb"],"as":"alice"`, "a version never changes"},
	} {
		expect(c[0], c[1], c[2])
	}
	for i := 2; i < registry.MaxHandlerPrograms; i++ {
		o.must("operator", "PUT", fmt.Sprint("/v1/programs/p", i), fmt.Sprintf(`{"command":["cat"],"serves":["k%d"],"as":"alice"}`, i))
	}
	expect("new", `,"serves":["k"],"as":"alice"`, "limit of 8 handler programs")
	o.must("operator", "PUT", "/v1/programs/app", `{"command":["cat"],"serves":["thumb"],"as":"alice"}`)
	o.must("operator", "PUT", "/v1/programs/publish", `{"command":["cat"]}`) // no longer served
}
