package run

import (
	"context"
	"errors"
	"iter"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/node/run/input"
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
		{largeJournalBytes, 0, ""},
		{2 * largeJournalBytes, 0, "reading the saved progress of the run (256 MiB)\n"},
		{0, time.Second, "checking the inputs\n"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var o observer
			s := must(newSetup(Config{Command: []string{"true"}, Inputs: slowSource{numbers(2 * manyInputs), tc.delay}, State: t.TempDir(), Observer: &o}))
			inv := s.newInvocation()
			segment := filepath.Join(s.cfg.State, "runs", inv.runID("", 0), "earlier")
			writeFile(t, filepath.Join(segment, "journal"), "")
			if err := errors.Join(os.Truncate(filepath.Join(segment, "journal"), tc.journalBytes), inv.open(t.Context())); err != nil {
				t.Fatal(err)
			}
			defer inv.close()
			must(s.newEngine(t.Context(), inv).surveyor.survey(t.Context()))
			if o.messages.String() != tc.want {
				t.Errorf("%+v: got %q", tc, &o.messages)
			}
		})
	}
}
