package cli

import (
	"bytes"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/store"
	"workmanager/node/cli/internal/term"
)

func TestBackupStream_refusesATerminal(t *testing.T) {
	far, near, err := openTerminal()
	if err != nil {
		t.Skip("unsupported:", err)
	}
	defer far.Close()
	defer near.Close()
	for _, line := range []string{"backup --out -", "backup verify -", "restore -"} {
		var stderr strings.Builder
		code := Main(t.Context(), strings.Fields("workmanager "+line), near, near, &stderr)
		if code != term.ExitUsage || !strings.Contains(stderr.String(), "is a terminal") {
			t.Errorf("%s: exit code %d: %s", line, code, &stderr)
		}
	}
}

// stalledPipe interrupts a command, and then blocks until the test ends.
type stalledPipe struct {
	t         *testing.T
	interrupt func()
}

func (p stalledPipe) Write(b []byte) (int, error) { return p.Read(b) }

func (p stalledPipe) Read([]byte) (int, error) {
	p.interrupt()
	<-p.t.Context().Done()
	return 0, io.ErrClosedPipe
}

func TestBackupStream_interruptOnAStalledPipeLeavesNothing(t *testing.T) {
	dir, to := t.TempDir(), filepath.Join(t.TempDir(), "data")
	s, err := store.Open(t.Context(), dir, store.Options{Node: "a"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	backUp := []string{"workmanager", "backup", "--data-dir", dir, "--out", "-"}
	restore := []string{"workmanager", "restore", "--data-dir", to, "-"}

	ctx, interrupt := context.WithCancel(t.Context())
	if code := Main(ctx, backUp, nil, stalledPipe{t, interrupt}, t.Output()); code != term.ExitInterrupted {
		t.Errorf("backup: exit code %d", code)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, ".*")); len(left) > 0 || !s.LastBackup().IsZero() {
		t.Errorf("backup left %v, and recorded %v", left, s.LastBackup())
	}

	var stream bytes.Buffer
	if code := Main(t.Context(), backUp, nil, &stream, t.Output()); code != term.ExitDone {
		t.Fatalf("backup: exit code %d", code)
	}
	ctx, interrupt = context.WithCancel(t.Context())
	half := io.MultiReader(bytes.NewReader(stream.Bytes()[:stream.Len()/2]), stalledPipe{t, interrupt})
	if code := Main(ctx, restore, half, io.Discard, t.Output()); code != term.ExitInterrupted {
		t.Errorf("restore: exit code %d", code)
	}
	if _, err := os.Stat(to); err == nil {
		t.Errorf("restore left %s", to)
	}
	if code := Main(t.Context(), restore, &stream, io.Discard, t.Output()); code != term.ExitDone {
		t.Errorf("restore again: exit code %d", code)
	}
}

func TestRestore_asRootNamesChownIfTheDirectoryIsLeftToRoot(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("needs root")
	}
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "backup")
	s := jobstest.Must(store.Open(t.Context(), dir, store.Options{Node: "a"}))
	defer s.Close()
	if code := Main(t.Context(), []string{"workmanager", "backup", "--data-dir", dir, "--out", file}, nil, t.Output(), t.Output()); code != 0 {
		t.Fatalf("backup: exit code %d", code)
	}

	const root, nobody = 0, 65534
	for _, owner := range []int{root, nobody} {
		parent := t.TempDir()
		jobstest.Check(t, os.Chown(parent, owner, owner))
		to := filepath.Join(parent, "data")

		var stderr strings.Builder
		code := Main(t.Context(), []string{"workmanager", "restore", "--data-dir", to, file}, nil, t.Output(), &stderr)
		namesChown := strings.Contains(stderr.String(), "chown -R USER: "+to)
		if code != 0 || namesChown != (owner == root) {
			t.Errorf("below a directory of user %d: exit code %d: %s", owner, code, &stderr)
		}
	}
}
