package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
)

// lookupNode is a fake node that lists fixed jobs, and reports every other request as not found.
type lookupNode struct {
	byName, bySuffix []string
	timesOut         bool // if it has to read all IDs
	scans            atomic.Int32
	used             atomic.Value // the path of the last request for one job
}

func (n *lookupNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	refuse := func(status int, code jobs.Code) {
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(map[string]any{"status": status, "code": code}) // the client reports a failure
	}
	ids := n.byName
	switch {
	case r.URL.Path != "/v1/jobs":
		if strings.HasPrefix(r.URL.Path, "/v1/jobs/") {
			n.used.Store(r.URL.Path)
		}
		refuse(http.StatusNotFound, jobs.CodeNotFound)
		return
	case r.URL.Query().Has("first") && len(n.bySuffix) > 0:
		ids = n.bySuffix[:1]
	case r.URL.Query().Has("id_suffix"):
		if !r.URL.Query().Has("first") {
			n.scans.Add(1)
		}
		if n.timesOut {
			refuse(http.StatusServiceUnavailable, jobs.CodeUnavailable)
			return
		}
		ids = n.bySuffix
	}
	list := api.JobList{Totals: new(api.Totals)}
	for _, id := range ids {
		list.Jobs = append(list.Jobs, api.Job{ID: id, State: "queued", Iterations: 1})
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(list) // the client reports a failure
}

func TestShortID_everyCommandUsesTheOnlyMatchOrNoJob(t *testing.T) {
	tier.Slow(t)
	const (
		short = "60c4e801"
		match = "0193a2c4-7e21-7c3e-9b1a-5d2f" + short
		twin  = "0193a2c4-7e21-7c3e-9b1a-0000" + short
		other = "0193a2c4-7e21-7c3e-9b1a-5d2f00000000"
	)
	// The job that each command line uses if the short ID is also a name.
	named := map[string]string{"verify ID -": "", "verify --job ID -": "", "job cancel --purge ID": ""}
	walk(testApp().Commands, "", func(name string, c *cli.Command) {
		switch {
		case !strings.HasPrefix(name, "job "):
		case strings.HasPrefix(c.ArgsUsage, "ID|NAME"):
			named[name+" ID"] = other
		case strings.HasPrefix(c.ArgsUsage, "ID NAME"):
			named[name+" ID approval true"] = ""
		case strings.HasPrefix(c.ArgsUsage, "ID"):
			named[name+" ID"] = ""
		}
	})
	for line, namedJob := range named {
		newest := match
		if slices.Contains([]string{"answer", "cancel", "retry", "reschedule"}, strings.Fields(line)[1]) {
			newest = ""
		}
		for name, tc := range map[string]struct {
			arg  string
			node *lookupNode
			want string
		}{
			"digits":    {short, &lookupNode{bySuffix: []string{match}}, match},
			"ellipsis":  {"…" + short, &lookupNode{bySuffix: []string{match}}, match},
			"capitals":  {"...60C4E801", &lookupNode{bySuffix: []string{match}}, match},
			"name":      {short, &lookupNode{byName: []string{other}, bySuffix: []string{match}}, namedJob},
			"unknown":   {short, &lookupNode{}, ""},
			"ambiguous": {short, &lookupNode{bySuffix: []string{match, twin}}, newest},
			"large":     {short, &lookupNode{bySuffix: []string{match}, timesOut: true}, newest},
			"timeout":   {short, &lookupNode{timesOut: true}, ""},
		} {
			server := httptest.NewServer(tc.node)
			code, _, stderr := liveNode(server.URL).run(t, strings.Fields(strings.Replace(line, "ID", tc.arg, 1))...)
			server.Close()
			used, _ := tc.node.used.Load().(string)

			switch {
			case !strings.Contains(used, tc.want):
				t.Errorf("%s, %s: requested %q, want job %s: %s", line, name, used, tc.want, stderr)
			case tc.want == "" && (used != "" || code != term.ExitUsage):
				t.Errorf("%s, %s: requested %q with exit code %d, want no request and %d: %s", line, name, used, code, term.ExitUsage, stderr)
			case name == "large" && tc.want == "" && !strings.Contains(stderr, match):
				t.Errorf("%s, %s: the whole ID is missing: %s", line, name, stderr)
			case tc.node.scans.Load() > 1:
				t.Errorf("%s, %s: the node read all IDs %d times", line, name, tc.node.scans.Load())
			}
		}
	}
}

func TestShortID_findsJobAtRealNode(t *testing.T) {
	n := startLiveNode(t)
	var job api.Job
	n.send(t, "POST", "/v1/jobs", `{"kind":"k"}`, &job)
	n.expect(t, job.ID, "job", "get", job.ID[len(job.ID)-8:])
	n.expect(t, job.ID, "job", "cancel", job.ID[len(job.ID)-8:])
}

func TestShortID_unreachableNodeIsNotAUsageError(t *testing.T) {
	for _, param := range []string{"name", "id_suffix"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Has(param) {
				panic(http.ErrAbortHandler)
			}
			new(lookupNode).ServeHTTP(w, r)
		}))
		if code, _, stderr := liveNode(server.URL).run(t, "job", "get", "60c4e801"); code != 5 {
			t.Errorf("no answer to the search by %s: exit code %d, want 5: %s", param, code, stderr)
		}
		server.Close()
	}
}
