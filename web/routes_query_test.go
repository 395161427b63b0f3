package web_test

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"workmanager/jobs"
	"workmanager/web"
	"workmanager/web/api"
)

// apiOperations returns the operations of openapi.yaml by route pattern, without the public pages.
func apiOperations(t *testing.T) map[string]*openapi3.Operation {
	t.Helper()
	d, err := loadAPIDoc()
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]*openapi3.Operation{}
	for path, item := range d.doc.Paths.Map() {
		for method, op := range item.Operations() {
			if pattern := method + " " + path; path != "/" && !strings.HasPrefix(rights[pattern], "nc") {
				all[pattern] = op
			}
		}
	}
	return all
}

func TestQueryRules_matchOpenAPI(t *testing.T) {
	table := web.NewWithStubs(web.Config{Limits: jobs.DefaultLimits()})
	for pattern, op := range apiOperations(t) {
		var documented []string
		for _, p := range op.Parameters {
			if p.Value.In == "query" {
				documented = append(documented, p.Value.Name)
			}
		}
		slices.Sort(documented)
		if got := slices.Sorted(slices.Values(table.QueryParams(pattern))); !slices.Equal(got, documented) {
			t.Errorf("%s: the route has %v, openapi.yaml has %v", pattern, got, documented)
		}
	}
}

// Guarantee: applications.
func TestUnknownParameter_isNeverIgnoredSilently(t *testing.T) {
	s := startNode(t)
	for pattern := range apiOperations(t) {
		method, path, _ := strings.Cut(pattern, " ")
		isStrict := strings.HasPrefix(path, "/v1/kinds/") || path == "/v1/ended"
		isStrict = isStrict || strings.HasSuffix(path, "/reschedule") || strings.HasPrefix(path, "/v1/schedules")
		isStrict = isStrict || strings.HasPrefix(path, "/v1/channels/") || path == "/docs/search"
		path = regexp.MustCompile(`\{\w+\}`).ReplaceAllString(path, "x")
		w := &warningRecorder{header: http.Header{}}
		status, warning := w.serve(t, s.node.Handler(), method, s.URL+path+"?colour=red&wait=0&wait=0")
		switch {
		case isStrict && (status != http.StatusUnprocessableEntity || !strings.Contains(w.body.String(), "colour")):
			t.Errorf("%s: %d %s, want 422 for colour", pattern, status, &w.body)
		case !isStrict && !strings.Contains(warning, "colour"):
			t.Errorf("%s: %d with the warning %q, want one for colour", pattern, status, warning)
		}
	}
}

func TestGuardInQuery_isRefusedByEveryRouteThatChangesSomething(t *testing.T) {
	s := startNode(t)
	guards := []string{
		"dry_run=true", "dryRun=1", "dry-run=yes", "dryrun=", "DRY_RUN", "dry%5Frun=true", "dry_run=true&dry_run=false",
		"expect=1", "Expect=0", "expect", "a&b&c&d&e&f&g&h&dry_run=true",
	}
	harmless := []string{"dry_run=false", "dryRun=0", "dry-run=%46alse", "expected=1", "colour=dry_run"}
	wildcard := regexp.MustCompile(`\{\w+\}`)

	requests := []string{"POST /pullCompleted?consume=true&"}
	for pattern := range apiOperations(t) {
		requests = append(requests, wildcard.ReplaceAllString(pattern, "x")+"?")
	}

	for _, request := range requests {
		method, target, _ := strings.Cut(request, " ")
		isRefused := func(query string) bool {
			w := &warningRecorder{header: http.Header{}}
			status, _ := w.serve(t, s.node.Handler(), method, s.URL+target+query+"&wait=0")
			return status == http.StatusUnprocessableEntity && strings.Contains(w.body.String(), "no such parameter")
		}
		isStrict := isRefused("colour=red")
		isRead := method == "GET" || method == "HEAD" || target == "/pullCompleted?" || target == "/v1/runs/ended?"

		for _, query := range slices.Concat(guards, harmless) {
			wouldDropGuard := !isRead && slices.Contains(guards, query)
			if got, want := isRefused(query), isStrict || wouldDropGuard; got != want {
				t.Errorf("%s%s: refused is %v, want %v", request, query, got, want)
			}
		}
	}
}

func TestGuardInQuery_leavesTheJobUnchanged(t *testing.T) {
	s := startNode(t)
	job := "/v1/jobs/" + s.mustDo("PUT /enqueue?kind=k", "x").id(t)

	s.do("DELETE", job+"?dry_run=true", http.NoBody)
	s.do("POST", "/v1/jobs/actions?expect=0", strings.NewReader(`{"do":"cancel","filter":{}}`), "Content-Type: application/json")
	if a := s.mustDo("GET "+job+"?dry_run=true", ""); !strings.Contains(a.body, `"state":"queued"`) {
		t.Errorf("after guarded cancels: %s, want a queued job", a.body)
	}

	if a := s.mustDo("DELETE "+job+"?dry_run=false", ""); !strings.Contains(a.body, `"state":"cancelled"`) {
		t.Errorf("with dry_run=false: %s, want a cancelled job", a.body)
	}
}

// warningRecorder remembers a warning even if an error removes it from the response.
type warningRecorder struct {
	header  http.Header
	body    strings.Builder
	status  int
	warning string
	cancel  func()
}

func (w *warningRecorder) serve(t *testing.T, h http.Handler, method, target string) (status int, warning string) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	w.cancel = cancel
	r := newRequest(ctx, t, method, target, http.NoBody)
	r.RemoteAddr = "127.0.0.1:1"
	h.ServeHTTP(w, r)
	w.Header()
	return w.status, w.warning
}

func (w *warningRecorder) Header() http.Header {
	w.warning = cmp.Or(w.warning, w.header.Get(api.HeaderWarning))
	return w.header
}

func (w *warningRecorder) WriteHeader(status int) { w.status = status }

func (w *warningRecorder) Write(b []byte) (int, error) {
	w.cancel() // ends a stream
	return w.body.Write(b)
}

func TestReleasedRoutes_warnOfWhatTheyDrop(t *testing.T) {
	s := startNode(t)
	const asJSON, newRoute = "Content-Type: application/json", "POST /v1/kinds/"
	for _, c := range []struct{ request, body, header, want string }{
		{"PUT /enqueue?kind=k&delay=1h", "x", "", newRoute},
		{"POST /v1/jobs?kind=k&run_at=x", "x", "", newRoute},
		{"POST /v1/jobs/batch?max_backoff=1h", `{"kind":"k"}`, "", newRoute},
		{"POST /v1/jobs/raw?delay=1h", `{"kind":"k"}`, "", newRoute},
		{"POST /v1/jobs?kind=k", `{"name":"Ann"}`, asJSON, newRoute + "k/jobs"},
		{"PUT /enqueue?kind=k", `{"data":"test","user":7}`, asJSON, "user; only the field data is used; to send the body itself"},
		{"PUT /enqueue?kind=k", "data=1&name=2", "Content-Type: application/x-www-form-urlencoded", newRoute + "k/jobs"},
		{"PUT /enqueue?iterations=1&retries=3", "x", "", "retries; a job without kind is a hash job"},
		{"GET /v1/jobs?stat%0Ae=failed", "", "", "stat%0Ae; this route has"},
		{"POST /v1/jobs", `{"kind":"k","name":"Ann"}`, asJSON, ""},
		{"PUT /enqueue?kind=k&n%61me=a&&arg=1&arg=2", "x", "", ""},
	} {
		method, path, _ := strings.Cut(c.request, " ")
		a := s.do(method, path, strings.NewReader(c.body), cmp.Or(c.header, "Accept: */*"))
		got := strings.Join(a.header.Values(api.HeaderWarning), "\n")
		if a.status/100 != 2 || !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s %s: %d with the warning %q, want %q", c.request, c.body, a.status, got, c.want)
		}
	}
	for _, c := range [][3]string{
		{"POST", "/v1/jobs?kind=k", `{"to":"Ann"}`}, {"POST", "/v1/jobs?kind=k", `[1]`}, {"POST", "/v1/jobs", `{"kind":"k","to":"Ann"}`},
		{"PUT", "/v1/run/k", `{"to":"Ann"}`}, {"PUT", "/enqueue?kind=k", `{"data":"not base64"}`},
	} {
		if a := s.do(c[0], c[1], strings.NewReader(c[2]), asJSON); a.status/100 != 4 || !strings.Contains(a.body, newRoute+"k/jobs") {
			t.Errorf("%v: %d %s, want an error that names the new route", c, a.status, a.body)
		}
	}
}

// Generated clients send every default, so a default must be valid in every request.
func TestOpenAPI_defaultsAreValidForBothJobTypes(t *testing.T) {
	s := startNode(t)
	for pattern, op := range apiOperations(t) {
		if op.RequestBody != nil {
			for _, content := range op.RequestBody.Value.Content {
				checkNoDefaults(t, pattern, content.Schema)
			}
		}
		if op.Parameters.GetByInAndName("query", "iterations") == nil {
			continue
		}
		defaults := url.Values{}
		for _, p := range op.Parameters {
			if v := p.Value.Schema.Value.Default; v != nil {
				defaults.Set(p.Value.Name, fmt.Sprint(v))
			}
		}
		method, path, _ := strings.Cut(pattern, " ")
		for _, jobType := range []string{"?iterations=1&", "?kind=k&"} {
			a := s.do(method, path+jobType+defaults.Encode(), strings.NewReader("x"))
			if warning := a.header.Get(api.HeaderWarning); a.status/100 != 2 || warning != "" {
				t.Errorf("%s%s%s: %d %s %s", pattern, jobType, defaults.Encode(), a.status, warning, a.body)
			}
		}
	}
}

// checkNoDefaults fails for a default in a request body, which generators turn into a required field.
func checkNoDefaults(t *testing.T, where string, schema *openapi3.SchemaRef) {
	if schema == nil {
		return
	}
	if schema.Value.Default != nil {
		t.Errorf("%s has a default; state it in the description instead", where)
	}
	checkNoDefaults(t, where, schema.Value.Items)
	for name, property := range schema.Value.Properties {
		checkNoDefaults(t, where+" "+name, property)
	}
}
