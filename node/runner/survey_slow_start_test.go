package runner_test

import (
	"context"
	"iter"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	. "workmanager/node/runner"
	"workmanager/node/runner/input"
)

// slowSource delays each record.
type slowSource struct {
	input.Source
	delay time.Duration
}

func (s slowSource) IsRepeatable() bool { return true }

func (s slowSource) Records(ctx context.Context) iter.Seq2[input.Record, error] {
	return func(yield func(input.Record, error) bool) {
		for r, err := range s.Source.Records(ctx) {
			if time.Sleep(s.delay); !yield(r, err) {
				return
			}
		}
	}
}

func TestRun_announcesASlowStart(t *testing.T) {
	for _, tc := range []struct {
		journalBytes int64
		delay        time.Duration
		want         string
	}{
		{LargeJournalBytes, 0, ""},
		{2 * LargeJournalBytes, 0, "reading the saved progress of the run (256 MiB)\n"},
		{0, time.Second, "checking the inputs\n"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var o observer
			cfg := Config{Inputs: slowSource{numbers(2 * ManyInputs), tc.delay}, State: t.TempDir(), Observer: &o}
			err := Survey(t, cfg, func(id string) error {
				journal := filepath.Join(cfg.State, "runs", id, "earlier", "journal")
				writeFile(t, journal, "")
				return os.Truncate(journal, tc.journalBytes)
			})
			if err != nil {
				t.Fatal(err)
			}
			if o.messages.String() != tc.want {
				t.Errorf("%+v: got %q", tc, &o.messages)
			}
		})
	}
}
