package server_test

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/web/api"
)

// link is a step as a client saves it.
type link struct{ stepType, name, value string }

// saveLinks appends links to a job that has no steps.
func (u stepUser) saveLinks(job string, links ...link) {
	u.t.Helper()
	query := url.Values{}
	for _, l := range links {
		query.Set("type", l.stepType)
		query.Set("name", l.name)
		query.Set("after", u.id(u.do("alice", "POST", "/v1/jobs/"+job+"/steps?"+query.Encode(), l.value)))
	}
}

func (u stepUser) details(who, job, query string) api.JobDetails {
	return getAs[api.Job](u, who, "/v1/jobs/"+job+"?details=true"+query).JobDetails
}

// describeEvent returns the fields of an event that depend on its link.
func describeEvent(e api.StepEvent) string {
	if e.Deleted {
		e.Preview += "(deleted)"
	}
	return e.Name + "|" + e.Event + "|" + e.Preview
}

func TestDetails_showTheStartOfEachValueWhileItIsStored(t *testing.T) {
	long := strings.Repeat("é", 80)
	cases := []struct {
		link
		open, completed string
	}{
		{link{"json", "step plan", `{"a": 1}`}, `plan|saved|{"a": 1}`, "plan|saved|(deleted)"},
		{link{"json", "step nothing", "null"}, "nothing|saved|null", "nothing|saved|(deleted)"},
		{link{"json", "step garbled", "\"a\uFFFD\x7f\""}, `garbled|saved|"a? "`, "garbled|saved|(deleted)"},
		{link{"bytes", "step empty", ""}, "empty|saved|", "empty|saved|"},
		{link{"bytes", "step binary", "\x89PNG\x00"}, "binary|saved|", "binary|saved|(deleted)"},
		{link{"bytes", "step file", strings.Repeat(long, 300)}, "file|saved|" + long + "…", "file|saved|(deleted)"},
		{link{"failed", "try a: b: busy", `["step a: b",1]`}, "a: b|failed try, repeated|busy", "a|failed try, repeated|b: busy"},
		{link{"failed", "step ship", `{"error":"no\nstock"}`}, "ship|failed|no stock", "ship|failed|(deleted)"},
		{link{"started", "step ship", "null"}, "ship|failure became final|", "ship|failure became final|"},
		{link{"retry", "retry", `["step ship"]`}, `|failures marked for a retry|["step ship"]`, "|failures marked for a retry|(deleted)"},
		{link{"json", "wait yes", "true"}, "yes|answered|true", "yes|answered|(deleted)"},
		{link{"json", "wait late", "null"}, "late|deadline passed|", "late|deadline passed|"},
	}
	u := stepUser{startOwners(t, node.ClientsAll)}
	job := u.submitJob("agent", "")
	var links []link
	var open, completed []string
	for _, tc := range cases {
		links = append(links, tc.link)
		open = append(open, tc.open)
		completed = append(completed, tc.completed)
	}
	u.saveLinks(job, links...)
	u.saveLinks(u.submitJob("other", ""), links...) // it keeps the same bytes stored

	events := func(who, query string) (all []string) {
		for _, e := range u.details(who, job, query).Steps {
			all = append(all, describeEvent(e))
		}
		return all
	}
	for _, who := range []string{"alice", "operator"} {
		if got := events(who, ""); !slices.Equal(got, open) {
			t.Errorf("%s gets %q, want %q", who, got, open)
		}
	}
	for _, query := range []string{"", "&steps_before=" + u.details("alice", job, "").Steps[1].ID} {
		if got := events("bob", query); got != nil {
			t.Errorf("another client gets %q with the query %q", got, query)
		}
	}

	u.complete("agent")
	jobstest.Eventually(t, "the values are deleted", func() bool { return u.details("alice", job, "").Steps[0].Deleted })
	if got := events("alice", ""); !slices.Equal(got, completed) {
		t.Errorf("the completed job has %q, want %q", got, completed)
	}
}

func TestDetails_reachEarlierStepsAndTheirFinalFailures(t *testing.T) {
	u := startSteps(t)
	job := u.submitJob("agent", "")
	links := []link{
		{"failed", "step ship", "{}"}, {"started", "step ship", "null"},
		{"failed", "step redone", "{}"}, {"started", "step redone", "null"}, {"retry", "retry", `["step redone"]`}, {"json", "step other", "1"},
		{"children", "run dig", "[]"}, {"started", "run dig", "null"},
		{"failed", "step not final", "{}"},
	}
	for i := range 93 {
		links = append(links, link{"json", fmt.Sprint("step page ", i), "1"})
	}
	u.saveLinks(job, links...)
	_, lease, _ := u.lease("agent")
	u.must("alice", "DELETE", lease+"?reason=no&final=true", "")

	latest := u.details("alice", job, "")
	if want := []string{"ship", "dig"}; len(latest.Steps) != 100 || latest.StepCount != 102 || !slices.Equal(latest.FinalFailures, want) {
		t.Fatalf("got %d of %d steps and the final failures %q, want 100 of 102 and %q", len(latest.Steps), latest.StepCount, latest.FinalFailures, want)
	}
	earlier := u.details("alice", job, "&steps_before="+latest.Steps[0].ID)
	if len(earlier.Steps) != 2 || earlier.StepCount != 2 || earlier.Steps[0].Name != "ship" {
		t.Errorf("got the earlier steps %+v of %d, want the first two", earlier.Steps, earlier.StepCount)
	}

	path := "/v1/jobs/" + job + "?steps_before="
	u.want(http.StatusUnprocessableEntity, "the id of a step", "GET", path+"7&details=true", "")
	u.want(http.StatusUnprocessableEntity, "details=true", "GET", path+latest.Steps[0].ID, "")
	u.want(http.StatusNotFound, "has no step", "GET", path+job+"&details=true", "")
}

func TestChildren_areListedFromAnOffset(t *testing.T) {
	u := startSteps(t)
	parent := u.submitJob("agent", "")
	failed := u.submitChild(parent, "dig", "k/0")
	last := u.submitChild(parent, "dig", "k/1")
	_, lease, _ := u.lease("dig")
	u.must("alice", "DELETE", lease+"?reason=no&final=true", "")

	path := "/v1/jobs/" + parent + "/children?offset="
	if list := getAs[api.ChildList](u, "alice", path+"1"); list.Total != 2 || len(list.Jobs) != 1 || list.Jobs[0].ID != last {
		t.Errorf("got %+v, want the second of two children", list)
	}
	u.want(http.StatusOK, `{"jobs":[],"total":2}`, "GET", path+"3", "")
	u.want(http.StatusUnprocessableEntity, "offset", "GET", path+"-1", "")
	u.want(http.StatusOK, "workmanager job retry "+parent, "GET", "/v1/jobs/"+failed+"/explain", "")
}

func TestLogs_ofAWaitingJobAreThoseOfItsLastAttempt(t *testing.T) {
	u := startSteps(t)
	for kind, stderr := range map[string]string{"new": "please review", "retried": "please review", "silent": ""} {
		job := u.submitJob(kind, "")
		if kind != "new" {
			_, lease, _ := u.lease(kind)
			u.must("alice", "DELETE", lease+"?reason=boom&final=true", "Traceback")
			u.must("alice", "POST", "/v1/jobs/"+job+"/retry", "")
		}
		_, lease, attempt := u.lease(kind)
		u.must("alice", "PUT", "/v1/jobs/"+job+"/waits/"+attempt, `{"answers":["approval"]}`, "Content-Type", "application/json")
		u.must("alice", "DELETE", lease+"?back=true&retry_after=24h", stderr)

		logs := getAs[api.JobLogs](u, "alice", "/v1/jobs/"+job+"/logs")
		if strings.TrimSpace(string(logs.Stderr.Data)) != stderr || logs.Error != "" {
			t.Errorf("the %s job has the log %q and the error %q", kind, logs.Stderr.Data, logs.Error)
		}
		if next := getAs[api.JobLogs](u, "alice", "/v1/jobs/"+job+"/logs?after="+logs.Cursor); len(next.Stderr.Data) > 0 {
			t.Errorf("the %s job repeats the log %q", kind, next.Stderr.Data)
		}
	}
}
