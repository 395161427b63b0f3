package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"

	"workmanager/jobs"
	"workmanager/web/api"
)

// TestJobRetry of all that have failed, over several pages.
func TestJobRetry(t *testing.T) {
	const failed = 2*listPage + 7
	id := func(i int) string { return jobs.ID{6: 0x70, 8: 0x80, 14: byte(i >> 8), 15: byte(i)}.String() }
	var mu sync.Mutex
	retried := map[string]int{}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/jobs", func(w http.ResponseWriter, r *http.Request) {
		limit, _ := strconv.Atoi(r.FormValue("limit"))
		from, _ := strconv.Atoi(r.FormValue("after")) // none is 0
		if r.FormValue("state") != "failed" || limit < 1 {
			t.Errorf("asked for %s", r.URL)
		}
		list := api.JobList{Jobs: []api.Job{}, Cursor: strconv.Itoa(min(from+limit, failed)), More: from+limit < failed}
		for i := from; i < min(from+limit, failed); i++ {
			j := api.Job{ID: id(i), State: "failed", Iterations: 5, Error: []string{"no memory", "5 workers lost"}[i%2]}
			if i < 10 {
				j.Kind, j.Iterations = "mp3", 1
			}
			list.Jobs = append(list.Jobs, j)
		}
		_ = json.NewEncoder(w).Encode(list)
	})
	mux.HandleFunc("POST /v1/jobs/{id}/retry", func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		retried[r.PathValue("id")]++
		mu.Unlock()
		if r.PathValue("id") == id(3) { // somebody was faster
			w.Header().Set("Content-Type", api.MediaProblem)
			w.WriteHeader(http.StatusConflict)
			fmt.Fprintf(w, `{"status":409,"code":"not_failed","detail":"job %s is completed"}`, id(3))
			return
		}
		state := "queued"
		if r.PathValue("id") == id(5) { // its first retry is long over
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
		{"--failed -o table", exitDone, "2,006 jobs queued again\n", "skipped: job " + id(3) + " is completed", failed},
		{"--error MEMORY -o json", exitDone, "\"retried\": 1004,\n  \"skipped\": 0\n", "", listPage + 4},
		{"--error elsewhere -o table", exitDone, "0 jobs queued again\n", "", 0},
		{"--error memory --kind mp3 -o table", exitDone, "5 jobs queued again\n", "", 5},
		{id(1) + " --kind mp3", exitUsage, "", "--kind narrows", 0},
		{id(1) + " " + id(2) + " -o id", exitDone, id(1) + "\n" + id(2) + "\n", "2 jobs queued again", 2},
		{id(3) + " " + id(4) + " -o id", exitFailed, id(4) + "\n", "is completed", 2},
		{id(5) + " -o id", exitDone, id(5) + "\n", "workmanager: 1 job retried before, and completed since\n", 1},
		{id(4) + " " + id(5) + " -o id", exitDone, id(4) + "\n" + id(5) + "\n", "workmanager: 1 job queued again\n", 2},
		{id(1) + " --failed", exitUsage, "", "not both", 0},
		{"", exitUsage, "", "needs a job ID", 0},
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
