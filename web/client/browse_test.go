package client

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"workmanager/jobs"
	"workmanager/web/api"
)

func TestRunsAndKinds_refuseGroupAndState(t *testing.T) {
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{}`)
	}))
	defer old.Close()
	c := &Client{URLs: []string{old.URL}}
	defer c.Close()
	for _, f := range []api.JobFilter{{Group: "acct-7"}, {State: "retrying"}, {State: "failed"}} {
		_, runs := c.Runs(t.Context(), f, 0)
		_, kinds := c.Kinds(t.Context(), f, 0)
		if jobs.CodeOf(runs) != jobs.CodeInvalid || jobs.CodeOf(kinds) != jobs.CodeInvalid {
			t.Errorf("%+v: Runs gave %v and Kinds %v, want a refusal", f, runs, kinds)
		}
	}
	if _, err := c.Runs(t.Context(), api.JobFilter{Kind: "mail"}, 0); err != nil {
		t.Errorf("with a kind: %v", err)
	}
}
