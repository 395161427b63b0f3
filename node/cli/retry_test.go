package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
)

func TestJobRetry_byID(t *testing.T) {
	id := func(i int) string { return jobs.ID{6: 0x70, 8: 0x80, 14: byte(i >> 8), 15: byte(i)}.String() }
	var mu sync.Mutex
	retried := map[string]int{}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/jobs/{id}/retry", func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		retried[r.PathValue("id")]++
		mu.Unlock()
		if r.PathValue("id") == id(3) { // another client has already retried this job
			w.Header().Set("Content-Type", api.MediaProblem)
			w.WriteHeader(http.StatusConflict)
			fmt.Fprintf(w, `{"status":409,"code":"not_failed","detail":"job %s is completed"}`, id(3))
			return
		}
		state := "queued"
		if r.PathValue("id") == id(5) { // an earlier retry has completed
			state = "completed"
		}
		_ = json.NewEncoder(w).Encode(api.Job{ID: r.PathValue("id"), State: state, Iterations: 5, Value: strings.Repeat("0", 128)})
	})
	node := httptest.NewServer(mux)
	defer node.Close()
	for _, row := range []struct {
		args      string
		code      int
		out, errs string
		calls     int
	}{
		{id(1) + " --kind mp3", term.ExitUsage, "", "not both", 0},
		{id(1) + " " + id(2) + " -o id", term.ExitDone, id(1) + "\n" + id(2) + "\n", "2 jobs queued again", 2},
		{id(3) + " " + id(4) + " -o id", term.ExitFailed, id(4) + "\n", "is completed", 2},
		{id(5) + " -o id", term.ExitDone, id(5) + "\n", "workmanager: 1 job already retried and completed\n", 1},
		{id(4) + " " + id(5) + " -o id", term.ExitDone, id(4) + "\n" + id(5) + "\n", "workmanager: 1 job queued again\n", 2},
		{id(1) + " --failed", term.ExitUsage, "", "not both", 0},
		{"", term.ExitUsage, "", "needs a job ID", 0},
	} {
		clear(retried)
		var out, errs bytes.Buffer
		args := append([]string{"workmanager", "job", "retry", "--node", node.URL}, strings.Fields(row.args)...)
		if code := Main(t.Context(), args, strings.NewReader(""), &out, &errs); code != row.code || !strings.Contains(out.String(), row.out) || !strings.Contains(errs.String(), row.errs) {
			t.Errorf("job retry %s: exit code %d, want %d\n%.300s\n%.300s", row.args, code, row.code, &out, &errs)
		}
		if len(retried) != row.calls {
			t.Errorf("job retry %s: %d jobs were retried, want %d", row.args, len(retried), row.calls)
		}
	}
}
