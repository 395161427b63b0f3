package server_test

import (
	"net/http"
	"testing"
	"time"

	"workmanager/web/api"
)

func TestUnanswered_selectsOnlyTheJobsThatWaitForAPerson(t *testing.T) {
	u := startSteps(t)
	suspend := func(wait string) string {
		u.submitJob("agent", "")
		return u.suspend("agent", wait)
	}
	asking := suspend(`{"answers":["approval"],"timeout":259200}`)
	sleeping := suspend(`{"answers":["cool off"],"timeout":259200,"sleep":true}`)
	parent := suspend(`{"children":{"k":1}}`)

	answered := suspend(`{"answers":["approval"],"timeout":259200}`)
	u.must("alice", "PUT", "/v1/jobs/"+answered+"/answer?name=approval", "true")
	_, lease, _ := u.lease("agent")
	u.must("alice", "DELETE", lease+"?back=true&retry_after=1h", "") // a plain snooze after the wait

	list := getAs[api.JobList](u, "alice", "/v1/jobs?state=unanswered")
	if len(list.Jobs) != 1 || list.Jobs[0].ID != asking || list.Matched.Jobs != 1 {
		t.Fatalf("got %+v", list)
	}
	if job := list.Jobs[0]; job.WaitsFor.Until.Sub(job.CreatedAt) < 72*time.Hour {
		t.Errorf("a wait of three days ends at %v", job.WaitsFor.Until)
	}
	if !u.job(sleeping).WaitsFor.Sleep || !u.job(parent).WaitsFor.Until.IsZero() {
		t.Errorf("a sleep is shown as %+v, and a run as %+v", u.job(sleeping).WaitsFor, u.job(parent).WaitsFor)
	}

	cancel := `{"do":"cancel","state":"unanswered","dry_run":true,"ids":["` + asking + `","` + sleeping + `","` + parent + `","` + answered + `"]}`
	u.want(http.StatusOK, `"would_change":1`, "POST", "/v1/jobs/actions", cancel, "Content-Type", "application/json")
}

func TestJob_showsTheMaxBackoffOfItsKind(t *testing.T) {
	u := startSteps(t)
	u.must("operator", "PUT", "/v1/kinds/agent/limit", `{"default_max_backoff":"10m"}`, "Content-Type", "application/json")
	for query, want := range map[string]string{"": "10m", "max_backoff=90": "1m30s"} {
		if got := u.job(u.submitJob("agent", query)).MaxBackoff; got != want {
			t.Errorf("%q: got %q, want %q", query, got, want)
		}
	}
}
