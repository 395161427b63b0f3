package server_test

import (
	"encoding/json"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"workmanager/node"
	"workmanager/web/api"
)

func TestEndedJobs_withoutARunEqualTheJobsThemselves(t *testing.T) {
	t.Parallel()
	s := startNode(t, func(c *node.Config) { c.Workers = 1 })
	end := func(request, output string) string {
		id, lease := s.submitAndLease("k", "&run=r", "in")
		s.mustDo("PUT "+lease+"/stderr", "noise")
		method, query, _ := strings.Cut(request, " ")
		s.mustDo(method+" "+lease+query, output)
		return id
	}
	small, large, failed, purged := end("PUT ", "out"), end("PUT ", "too large"), end("DELETE ?final=true&reason=no", ""), end("PUT ", "out")
	s.mustDo("DELETE /v1/jobs/"+purged+"?purge=true", "")
	hash := s.do("PUT", "/enqueue?iterations=5", strings.NewReader("x")).id(t)
	s.awaitEnd(hash)
	open, _ := s.submitAndLease("k", "", "in")

	wantOutputs := map[string]string{small: "out", large: "", failed: "", purged: "", hash: ""}
	const unknown = "0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801"
	query, _ := json.Marshal(map[string]any{"ids": []string{small, large, failed, purged, hash, open, unknown}, "max_output_bytes": 3})
	page := decodeAnswer[api.EndedJobs](t, s.mustDo("POST /v1/runs/ended", string(query), "Content-Type: application/json"))
	if len(page.Jobs) != len(wantOutputs) {
		t.Errorf("got %d jobs, want %d: %+v", len(page.Jobs), len(wantOutputs), page.Jobs)
	}
	for _, got := range page.Jobs {
		if want := s.awaitEnd(got.Job.ID); !reflect.DeepEqual(got.Job, want) {
			t.Errorf("\n got %+v\nwant %+v", got.Job, want)
		}
		if want := wantOutputs[got.Job.ID]; string(got.Output) != want || got.Stderr != nil {
			t.Errorf("got the output %q and the stderr %q, want only the output %q", got.Output, got.Stderr, want)
		}
	}

	for _, body := range []string{`{}`, `{"ids":[]}`} {
		if a := s.do("POST", "/v1/runs/ended", strings.NewReader(body), "Content-Type: application/json"); a.status != http.StatusUnprocessableEntity {
			t.Errorf("%s: %d %s, want 422", body, a.status, a.body)
		}
	}
}

func TestEndedJobs_withoutARunAreThoseThatTheCallerMayRead(t *testing.T) {
	t.Parallel()
	o := startOwners(t, node.ClientsOwn)
	id := o.submitKind("alice", "k")
	o.must("alice", "PUT", "/v1/leases/"+o.leaseOne("alice", "k").Lease, "secret")

	for who, mayRead := range map[string]bool{"alice": true, "operator": true, "bob": false} {
		_, page := o.must(who, "POST", "/v1/runs/ended", `{"ids":["`+id+`"],"max_output_bytes":9}`, "Content-Type", "application/json")
		_, output := o.do(who, "GET", "/v1/jobs/"+id+"/output", "", "Prefer", "wait=50")
		if strings.Contains(page, id) != mayRead || (output == "secret") != mayRead {
			t.Errorf("%s got the page %s and the output %s", who, page, output)
		}
	}
}
