package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
)

func TestPurgeByFilter_asksOnTerminal(t *testing.T) {
	for _, tc := range []struct {
		typed, flag string
		exit        int
		purged      string
	}{
		{"y\n", "--purge", term.ExitDone, "at most 3"}, {" YES\n", "--purge", term.ExitDone, "at most 3"},
		{"\n", "--purge", term.ExitFailed, ""}, {"no\n", "--purge", term.ExitFailed, ""}, {"\x04", "--purge", term.ExitFailed, ""},
		{"n\n", "--purge --yes", term.ExitDone, "all"}, {"n\n", "--purge --dry-run", term.ExitDone, ""},
	} {
		var purged atomic.Value
		purged.Store("")
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var req api.ActionRequest
			switch err := json.NewDecoder(r.Body).Decode(&req); {
			case err != nil || req.DryRun:
			case req.Expect != nil:
				purged.Store(fmt.Sprint("at most ", *req.Expect))
			default:
				purged.Store("all")
			}
			fmt.Fprint(w, `{"jobs":3,"changed":3,"ended":true}`)
		}))
		defer node.Close()
		far, near, err := openTerminal()
		if err != nil {
			t.Fatal(err)
		}
		defer far.Close()
		defer near.Close()
		if _, err := far.WriteString(tc.typed); err != nil {
			t.Fatal(err)
		}
		args := strings.Fields("workmanager job cancel --kind k --node " + node.URL + " " + tc.flag)
		if exit := Main(t.Context(), args, near, new(bytes.Buffer), near); exit != tc.exit || purged.Load() != tc.purged {
			t.Errorf("%s, typed %q: exit code %d, purged %q; want %d, %q", tc.flag, tc.typed, exit, purged.Load(), tc.exit, tc.purged)
		}
	}
}
