package client

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"workmanager/jobs"
	"workmanager/web/api"
)

// A node up to 0.6.0 ignores the group. Each page is checked, because a cursor names its node.
func TestFind_failsUnlessTheNodeConfirmsNewFilters(t *testing.T) {
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"jobs":[],"failures":[],"totals":{},"cursor":"c","more":false}`)
	}))
	defer old.Close()
	c := &Client{URLs: []string{old.URL}}
	defer c.Close()
	for want, f := range map[string]api.JobFilter{"by group:": {Group: "acct-7"}, "by the state retrying:": {State: "retrying"}} {
		_, _, firstPage := c.Find(t.Context(), Search{JobFilter: f})
		_, _, laterPage := c.Find(t.Context(), Search{JobFilter: f, After: "c.b"})
		_, failures := c.Failures(t.Context(), f, 0)
		for i, err := range []error{firstPage, laterPage, failures} {
			if !errors.Is(err, ErrOldNode) || !strings.Contains(err.Error(), want) {
				t.Errorf("%+v, call %d: %v, want ErrOldNode with %q", f, i, err, want)
			}
		}
	}
	if _, _, err := c.Find(t.Context(), Search{JobFilter: api.JobFilter{Kind: "mail", State: "failed"}}); err != nil {
		t.Errorf("with released filters: %v", err)
	}
}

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
