package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
)

func TestEnqueue_printedKeySubmitsOnlyMissingJobs(t *testing.T) {
	var mu sync.Mutex // guards made and broken
	made, broken := map[string]int{}, true
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		mu.Lock()
		defer mu.Unlock()
		if id, ok := strings.CutPrefix(r.URL.Path, "/v1/jobs/"); ok {
			fmt.Fprintf(w, `{"id":%q,"state":"queued","iterations":5}`, id)
			return
		}
		if broken && len(made) == 5 {
			w.WriteHeader(http.StatusInsufficientStorage)
			return
		}
		id := jobs.KeyID("", "", r.Header.Get("Idempotency-Key")).String()
		made[id]++
		fmt.Fprintf(w, `{"Work ID":%q}`, id)
	}))
	defer s.Close()
	t.Chdir(t.TempDir())
	line := []string{"workmanager", "enqueue", "-n", "5", "--node", s.URL}
	for i := range 9 {
		name := fmt.Sprintf("f%d", i)
		if err := os.WriteFile(name, []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
		line = append(line, name)
	}
	line = append(line, "f0") // a repeated file is a second job
	run := func(more ...string) (int, []string, string) {
		var stdout, stderr bytes.Buffer
		code := Main(t.Context(), append(line[:len(line):len(line)], more...), nil, &stdout, &stderr)
		return code, strings.Fields(stdout.String()), stderr.String()
	}
	code, first, log := run()
	hint := regexp.MustCompile(`hint: (\d) of 10 files submitted\. Repeat the command with --key (\S+) to submit`).FindStringSubmatch(log)
	if code != term.ExitFailed || hint == nil || hint[1] > "5" || len(first) > 5 {
		t.Fatalf("exit code %d, %d jobs printed, stderr\n%s", code, len(first), log)
	}
	count := func() int {
		mu.Lock()
		defer mu.Unlock()
		broken = false
		return len(made)
	}
	count()
	code, all, log := run("--key", hint[2])
	if made := count(); code != term.ExitDone || len(all) != 10 || made != 10 {
		t.Fatalf("with the key: exit code %d, %d jobs printed and %d created, stderr\n%s", code, len(all), made, log)
	}
	for i, id := range first {
		if all[i] != id {
			t.Errorf("file %d is job %s, but %s with the key", i, id, all[i])
		}
	}
	if _, other, _ := run(); len(other) != 10 || count() != 20 {
		t.Errorf("without the key the same command made %d jobs, want 10 new ones", count()-10)
	}
}

func TestEnqueue_printsKeyWhenStdoutIsClosed(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, `{"Work ID":%q}`, jobs.KeyID("", "", r.Header.Get("Idempotency-Key")))
	}))
	defer s.Close()
	file := filepath.Join(t.TempDir(), "f")
	r, w, err := os.Pipe()
	if err = errors.Join(err, os.WriteFile(file, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	r.Close()
	defer w.Close()
	cmd := exec.CommandContext(t.Context(), "workmanager", "enqueue", "-n", "5", "--node", s.URL, file, file, file)
	var stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = w, &stderr
	_ = cmd.Run() // the exit code is checked below
	if code := cmd.ProcessState.ExitCode(); code != term.ExitFailed || !strings.Contains(stderr.String(), "Repeat the command with --key ") {
		t.Errorf("exit code %d, want %d and the key: %s", code, term.ExitFailed, &stderr)
	}
}
