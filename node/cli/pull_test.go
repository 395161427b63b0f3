package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"workmanager/node/cli/internal/service"
	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
)

// head accepts a number of lines and then fails, like a pipe to head(1).
type head struct {
	bytes.Buffer
	lines int
}

func (h *head) Write(p []byte) (int, error) {
	if h.lines <= 0 {
		return 0, errors.New("broken pipe")
	}
	h.lines -= bytes.Count(p, []byte("\n"))
	return h.Buffer.Write(p)
}

func TestPull_closedStdoutLosesNoResults(t *testing.T) {
	const all = 2500
	var mu sync.Mutex
	next, byKey := 0, map[string][]api.PulledResult{}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		key := r.Header.Get(api.HeaderIdempotencyKey)
		top, err := strconv.Atoi(r.FormValue("top"))
		if err != nil || key == "" || r.FormValue("consume") != "true" {
			t.Errorf("%s with key %q", r.URL, key)
		}
		list, known := byKey[key]
		if !known {
			list = []api.PulledResult{}
			for ; len(list) < top && next < all; next++ {
				list = append(list, api.PulledResult{ID: fmt.Sprintf("0193a2c4-7e21-7c3e-9b1a-%012d", next), Value: strings.Repeat("ab", 64)})
			}
			byKey[key] = list
		}
		w.Header().Set("Content-Type", "application/json")
		if err := json.NewEncoder(w).Encode(list); err != nil {
			t.Error(err)
		}
	}))
	defer srv.Close()
	run := func(out *head, more ...string) (code int, log string) {
		var stderr bytes.Buffer
		args := append([]string{"workmanager", "pull", "--consume", "--top", "2400", "-o", "id", "--node", srv.URL}, more...)
		code = Main(t.Context(), args, strings.NewReader(""), out, &stderr)
		return code, stderr.String()
	}

	code, log := run(&head{lines: 1})
	key := regexp.MustCompile(`--key (\S+) `).FindStringSubmatch(log)
	if code != term.ExitFailed || key == nil {
		t.Fatalf("a closed output: exit code %d, %q, want %d and the key", code, log, term.ExitFailed)
	}
	if next > 2*service.PullPage {
		t.Errorf("%d results were consumed to print one line", next)
	}
	again := &head{lines: all}
	if code, log := run(again, "--key", key[1]); code != term.ExitDone {
		t.Fatalf("with the key: exit code %d, %s", code, log)
	}
	got := strings.Fields(again.String())
	if len(got) != 2400 || !slices.IsSorted(got) || len(slices.Compact(got)) != 2400 || !strings.HasSuffix(got[0], "-000000000000") {
		t.Errorf("with the key: got %d results, want the first 2400", len(got))
	}
	if code, log := run(&head{}, "--consume=false", "--key", "x"); code != term.ExitUsage {
		t.Errorf("--key without --consume: exit code %d, %s", code, log)
	}
}

func TestPull_refusalAfterLostResponseNamesKey(t *testing.T) {
	for _, status := range []int{http.StatusForbidden, http.StatusNotFound, http.StatusInternalServerError, http.StatusServiceUnavailable} {
		var requests atomic.Int32
		handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if requests.Add(1) == 1 {
				panic(http.ErrAbortHandler)
			}
			w.Header().Set("Retry-After", "0")
			w.WriteHeader(status)
		})
		a, b := httptest.NewServer(handler), httptest.NewServer(handler)
		t.Cleanup(a.Close)
		t.Cleanup(b.Close)

		var out bytes.Buffer
		args := []string{"workmanager", "pull", "--consume", "--top", "1", "--key", "a$b", "--node", a.URL + "," + b.URL}
		code := Main(t.Context(), args, strings.NewReader(""), &out, &out)
		if code == term.ExitDone || !strings.Contains(out.String(), "--key 'a$b' ") {
			t.Errorf("status %d: exit code %d, %q, want a failure with the quoted key", status, code, &out)
		}
	}
}
