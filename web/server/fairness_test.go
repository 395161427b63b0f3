package server_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/node"
	"workmanager/web/api"
)

func (o *owners) submitKind(who, kind string) string {
	o.t.Helper()
	return o.id(o.do(who, "POST", "/v1/jobs", `{"kind":"`+kind+`"}`, "Content-Type", "application/json"))
}

// Guarantee: size-limits.
func TestOutputs_lastQuarterIsKeptForOthers(t *testing.T) {
	t.Parallel()
	const space = 1 << 20
	o := startOwners(t, node.ClientsOwn, func(cfg *node.Config) { cfg.Limits.ContentBytes = space })
	lease := func(who string) (id, path string) {
		id = o.submitKind(who, "k")
		head, _ := o.must(who, "POST", "/v1/work/k?lease=1h", "")
		return id, "/v1/leases/" + head.Get(api.HeaderLease)
	}
	output := func(i int) string { return fmt.Sprintf("%0*d", space/8, i) }
	var id, path string
	for i := range 6 { // three times her share
		id, path = lease("alice")
		o.must("alice", "PUT", path, output(i))
	}
	_, refused := lease("alice")
	for _, who := range []string{"alice", "operator"} { // the job's owner counts, not the sender
		if status, body := o.do(who, "PUT", refused, output(6)); status != http.StatusInsufficientStorage || !strings.Contains(body, "262,144") {
			t.Errorf("an output in the last quarter, sent by %s: %d %s, want 507 with the share", who, status, body)
		}
	}
	_, bobs := lease("bob")
	o.must("bob", "PUT", bobs, output(7))
	if status, body := o.do("alice", "PUT", refused, output(6)+output(6)+output(6)); !strings.Contains(body, "last quarter") {
		t.Errorf("an output that is refused while it streams: %d %s", status, body)
	}
	o.must("alice", "PUT", path, output(5)) // a repeat needs no space
	_, small := lease("alice")
	o.must("alice", "PUT", small, "small")

	o.must("alice", "DELETE", "/v1/jobs/"+id+"/output", "")
	o.must("bob", "POST", "/v1/jobs/actions", `{"do":"purge","filter":{"kind":"k"}}`, "Content-Type", "application/json")
	jobstest.Await(t, func() int { status, _ := o.do("alice", "PUT", refused, output(6)); return status }, func(status int) bool { return status == http.StatusOK })
}

func TestExplain_positionLeavesOutOtherClients(t *testing.T) {
	t.Parallel()
	o := startLeases(t, node.ClientsOwn)
	for kind, want := range map[string]map[string]int64{"own": {"bob": 1, "operator": 1}, "prog": {"bob": 1, "operator": 4}} {
		var id string
		for _, who := range []string{"alice", "alice", "alice", "bob", "bob"} {
			id = o.submitKind(who, kind)
		}
		for who, position := range want {
			_, body := o.must(who, "GET", "/v1/jobs/"+id+"/explain", "")
			var e api.Explanation
			if err := json.Unmarshal([]byte(body), &e); err != nil || e.Position == nil || *e.Position != position {
				t.Errorf("kind %s, for %s: %s, want position %d", kind, who, body, position)
			}
		}
	}
}

func TestStatus_oldestIncludesProgramJobs(t *testing.T) {
	t.Parallel()
	o := startOwners(t, node.ClientsOwn)
	read := func(path string, v any) {
		t.Helper()
		if _, body := o.must("operator", "GET", path, ""); json.Unmarshal([]byte(body), v) != nil {
			t.Fatal(body)
		}
	}
	var first api.Job
	read("/v1/jobs/"+o.submitKind("alice", "k"), &first)
	o.must("bob", "PUT", "/enqueue?kind=k&priority=9", "x")
	var st, paused api.Status
	if read("/v1/status", &st); st.OldestQueuedAt == nil || !st.OldestQueuedAt.Equal(first.CreatedAt) {
		t.Errorf("oldest_queued_at is %v, want %v", st.OldestQueuedAt, first.CreatedAt)
	}
	o.must("operator", "POST", "/v1/queue", `{"pause":true,"kind":"k"}`, "Content-Type", "application/json")
	if read("/v1/status", &paused); paused.OldestQueuedAt != nil {
		t.Errorf("oldest_queued_at of a paused kind is %v", paused.OldestQueuedAt)
	}
}
