package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestErrorFilter_emptyResultPointsToRetryingJobs(t *testing.T) {
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch query := r.URL.Query(); {
		case r.Method == http.MethodPost:
			io.WriteString(w, `{"jobs":0,"ended":true}`)
		case query.Get("state") == "retrying" && query.Get("error") == "token":
			io.WriteString(w, `{"jobs":[],"totals":{},"matched":{"jobs":1}}`)
		default:
			io.WriteString(w, `{"jobs":[],"totals":{},"matched":{"jobs":0}}`)
		}
	}))
	defer node.Close()
	const retrying, token = "1 is retrying: workmanager job ls --error token --state retrying", "this token sees only"
	for _, c := range []struct{ line, has, lacks string }{
		{"job ls --error token", retrying, token},
		{"job retry --error token", retrying, token},
		{"job ls --error token --by error", retrying, token},
		{"job ls --error other", token, "retrying"},
	} {
		code, _, stderr := runLine(t, c.line+" -o table --token wm_client_a --node "+node.URL)
		if code != 0 || !strings.Contains(stderr, c.has) || strings.Contains(stderr, c.lacks) {
			t.Errorf("%s: exit code %d, want %q without %q: %s", c.line, code, c.has, c.lacks, stderr)
		}
	}
}
