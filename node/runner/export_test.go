package runner

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"workmanager/node/runner/journal"
)

// The tests with hosts or a node are in package run_test, since those packages import this one.

const LargeJournalBytes, ManyInputs = largeJournalBytes, manyInputs

var (
	HashFile      = hashFile
	MemoryWarning = memoryWarning
	WriteFile     = writeFile
)

// RunUnfinished runs the jobs in a fake slot, and does not finish the run. name, unless "", replaces its random name.
func RunUnfinished(ctx context.Context, abort func(error), cfg Config, slot Slot, name string) (Summary, error) {
	s, err := newSetup(cfg)
	if err != nil {
		return Summary{}, err
	}
	s.localSlot, s.abort = slot, abort
	inv := s.newInvocation()
	if inv.node != nil {
		ctx = inv.node.Join(ctx, s.cfg)
	}
	defer inv.close()
	if err := inv.open(ctx); err != nil {
		return Summary{}, err
	}
	if name != "" {
		inv.name = inv.runName(name)
	}
	e := s.newEngine(ctx, inv)
	defer e.backend.Close()
	if err = e.prepare(ctx); err == nil {
		err = e.runJobs(ctx)
	}
	if errors.Is(err, ErrCancelled) {
		err = errors.Join(err, inv.markCancelled())
	}
	return e.tally.result(), err
}

// Survey passes the ID of a run to prepare, and then opens the run and checks its inputs.
func Survey(t *testing.T, cfg Config, prepare func(id string) error) error {
	s := mustSetUp(t, cfg, "true")
	inv := s.newInvocation()
	defer inv.close()
	if err := errors.Join(prepare(inv.runID("", 0)), inv.open(t.Context())); err != nil {
		return err
	}
	_, err := s.newEngine(t.Context(), inv).inputScanner.scan(t.Context())
	return err
}

// GapWarnings returns the warnings about what other machines lack.
func GapWarnings(t *testing.T, cfg Config, command ...string) []string {
	s := mustSetUp(t, cfg, command...)
	s.missingRemotely.warn(cfg.Sharing)
	return s.resultWarnings.all()
}

// writeFile writes a file whose ctime is later than that of all earlier writes. Linux takes the
// time from a coarse clock.
func writeFile(t *testing.T, name, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o777); err != nil {
		t.Fatal(err)
	}
	for was := journal.Stat(name); ; {
		if err := os.WriteFile(name, []byte(content), 0o755); err != nil {
			t.Fatal(err)
		}
		if journal.Stat(name).Ctime > was.Ctime {
			return
		}
	}
}
