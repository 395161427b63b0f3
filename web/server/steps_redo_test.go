package server_test

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/web/api"
)

// failWithChain returns a new failed job. Each link of its chain is "TYPE|NAME|VALUE".
func (u stepUser) failWithChain(links ...string) string {
	u.t.Helper()
	u.submitJob("order", "")
	id, lease, _ := u.lease("order")

	query := url.Values{}
	for _, link := range links {
		fields := strings.SplitN(link, "|", 3)
		query.Set("type", fields[0])
		query.Set("name", fields[1])
		query.Set("after", u.id(u.do("alice", "POST", "/v1/jobs/"+id+"/steps?"+query.Encode(), fields[2])))
	}

	u.must("alice", "DELETE", lease+"?final=true&reason=no+stock", "")
	return id
}

// voided returns the values of a job's links of the type retry.
func (u stepUser) voided(id string) (lists []string) {
	for _, step := range u.steps(id, "").Steps {
		if step.Type == "retry" {
			lists = append(lists, string(step.Value))
		}
	}
	return lists
}

func TestRedo_voidsOnlyTheMatchingFailures(t *testing.T) {
	u := startSteps(t)
	large := `{"state":"completed","error":"` + strings.Repeat("x", 40_000) + `"}` // makes the value a file
	chain := []string{
		`failed|try page 1: down|["step page 1",1]`,
		`json|step page 1|1`,
		`failed|step page 2|{}`, `started|step page 2|null`,
		`failed|step page 3|{}`, `retry|retry|["step page 3"]`, `json|step page 3|3`,
		"failed|step page a/b\n[4]|{}",
		`failed|step pages|{}`,
		`started|run page all|"hash"`, `children|run page all|[{"state":"completed"}]`,
		`children|run dig|[` + large + `,{"state":"failed"}]`,
		`json|wait page 5|null`,
	}

	for pattern, want := range map[string]string{
		"page 2": `["step page 2"]`,
		"page *": `["step page 2","step page a/b\n[4]"]`,
		"*[4]":   `["step page a/b\n[4]"]`,
		"*":      `["step page 2","step page a/b\n[4]","step pages","run dig"]`,
		"dig":    `["run dig"]`,
		"page":   "", "page 1": "", "page 3": "", "page all": "", "page 5": "", "page .": "", "page ?": "",
	} {
		id := u.failWithChain(chain...)
		path := "/v1/jobs/" + id + "/retry?redo=" + url.QueryEscape(pattern)
		wantLists := []string{`["step page 3"]`}
		if want == "" {
			u.want(http.StatusConflict, "has no failed step", "POST", path, "")
		} else {
			u.want(http.StatusOK, `"state":"queued"`, "POST", path, "")
			u.want(http.StatusOK, `"state":"queued"`, "POST", path, "") // the first response was lost
			wantLists = append(wantLists, want)
		}

		if got := u.voided(id); !slices.Equal(got, wantLists) {
			t.Errorf("--redo %q has voided %q, want %q", pattern, got, wantLists)
		}
		u.must("alice", "DELETE", "/v1/jobs/"+id, "")
	}
}

func TestRedo_refusesWhatItCannotRedo(t *testing.T) {
	u := startSteps(t)
	id := u.failWithChain(`failed|step ship|{}`, `started|step ship|null`)
	path := "/v1/jobs/" + id + "/retry"

	u.want(http.StatusUnprocessableEntity, "redo: is empty", "POST", path+"?redo=", "")
	u.want(http.StatusUnprocessableEntity, "UTF-8", "POST", path+"?redo=%ff", "")
	u.want(http.StatusUnprocessableEntity, "only with retry", "POST", "/v1/jobs/actions", `{"do":"cancel","redo":"ship","ids":["`+id+`"]}`, "Content-Type", "application/json")
	if status, _ := u.do("bob", "POST", path+"?redo=ship", ""); status != http.StatusNotFound {
		t.Errorf("another client got %d", status)
	}

	u.must("alice", "POST", path, "")
	u.want(http.StatusConflict, "has not failed", "POST", path+"?redo=ship", "")
	if got := u.voided(id); got != nil {
		t.Errorf("the refused requests have voided %q", got)
	}
}

func TestRedo_inBulkSkipsTheJobsWithoutTheFailure(t *testing.T) {
	u := startSteps(t)
	refunded := u.failWithChain(`failed|step ship|{}`, `started|step ship|null`)
	declined := u.failWithChain(`failed|step charge|{}`, `started|step charge|null`)
	act := func(more string) (a api.Action) {
		_, text := u.must("alice", "POST", "/v1/jobs/actions", `{"do":"retry","redo":"ship","filter":{"kind":"order"}`+more+`}`, "Content-Type", "application/json")
		jobstest.Check(t, json.Unmarshal([]byte(text), &a))
		return a
	}

	if a := act(`,"dry_run":true`); *a.WouldChange != 1 || u.voided(refunded) != nil {
		t.Errorf("a dry run would change %d jobs, and has voided %q", *a.WouldChange, u.voided(refunded))
	}

	a := act("")
	jobstest.Eventually(t, "the action ends", func() bool {
		a = getAs[api.Action](u, "alice", "/v1/actions/"+a.ID)
		return a.Ended
	})
	if a.Changed != 1 || a.Skipped != 1 || !strings.Contains(a.Why, declined+` has no failed step "ship"`) {
		t.Errorf("got %+v", a)
	}
	if got := u.job(refunded).State + " " + u.job(declined).State; got != "queued failed" || len(u.voided(refunded)) != 1 {
		t.Errorf("the jobs are %s, and %q is voided", got, u.voided(refunded))
	}
}
