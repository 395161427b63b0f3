package runner

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// Explain prints for each job of a local run whether it would run, and why. It runs and records nothing.
func Explain(ctx context.Context, cfg Config, w io.Writer) error {
	s, err := newSetup(cfg)
	if err != nil {
		return err
	}

	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	s.abort = abortFunc(abort)

	inv := s.newInvocation()
	if err := inv.read(inv.runID("", 0)); err != nil {
		return err
	}
	inv.ledger.isOff.Store(true)
	if s.cfg.Fresh {
		inv.ledger.journal = nil
	}

	e := s.newEngine(ctx, inv)
	if err := e.attach(ctx); err != nil {
		return err
	}

	out := bufio.NewWriter(w)
	for spec, err := range s.source.jobs(ctx, e.targets) {
		if err != nil {
			return errors.Join(err, out.Flush())
		}
		action, why := e.explainJob(ctx, newJob(spec))
		fmt.Fprintf(out, "%s\t%s\t%s\n", action, display.Printable(spec.Name), display.Printable(why))
	}

	if err := out.Flush(); err != nil {
		return fmt.Errorf("print the reasons: %w", err)
	}
	return nil
}

// explainJob returns "run", "skip" or "fail", and the reason.
func (e *engine) explainJob(ctx context.Context, j *Job) (action, why string) {
	if runJournal := e.ledger.journal; runJournal != nil && runJournal.IsHeld(j.Hash, jobs.ID{}) {
		return "skip", "another process has it"
	}

	err := j.invalid
	var loss *rules.LostResult
	for err == nil {
		err = e.planner.admit(ctx, j, loss)
		if err != nil || j.Reason != rules.Reuse {
			break
		}
		if verifyErr := e.backend.Verify(j); !errors.As(verifyErr, &loss) {
			err = cmp.Or(verifyErr, e.guard.judge(j))
			break
		}
	}
	switch {
	case err != nil:
		return "fail", err.Error()
	case j.Reason.IsSkipped():
		return "skip", j.explanation
	case j.Reason != rules.Reuse:
		return "run", j.explanation
	}

	if changed := e.changes.changedSince(j.contribution().version); len(changed) > 0 && j.Record.Origin == journal.Own {
		return "skip", "done, but " + display.List(changed) + " changed since"
	}
	return "skip", "done"
}
