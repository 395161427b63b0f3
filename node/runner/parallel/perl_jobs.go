package parallel

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"sync"

	"workmanager/node/internal/exec"
	"workmanager/node/runner"
	"workmanager/node/runner/input"
)

// skippedCode is the exit code of a job that skip() or --filter has skipped. As in GNU parallel, such a
// job keeps its sequence number, appears in the job log and counts as failed.
const skippedCode = -2

var errSkipped = errors.New("skipped by skip() or --filter")

// usesPerl reports whether the templates have expressions or filters.
func (t *templates) usesPerl() bool { return len(t.expressions)+len(t.filters) > 0 }

func (inv *Invocation) newEvaluator(ctx context.Context) *evaluator {
	return &evaluator{
		start:         func() (*perlProcess, error) { return startPerl(ctx, inv.Config, inv.shell.quote) },
		warn:          func(text string) { fmt.Fprintln(inv.Stderr, Prefix+"warning: "+text) },
		measuresLines: inv.opts.fillsLine || inv.opts.maxChars > 0,
		results:       map[int]map[resultKey]result{},
	}
}

// compile checks the Perl code of the templates, if they have any.
func (t *templates) compile() error {
	if !t.usesPerl() {
		return nil
	}
	return t.evaluator.compile(t.expressions)
}

// evaluate runs all Perl code of a job, so that later expansions cannot fail. It returns errSkipped for a
// job that must not run.
func (inv *Invocation) evaluate(r input.Record, slot int) error {
	if !inv.usesPerl() {
		return nil
	}
	j := inv.values(r, slot)
	inv.command.line(j, verbatim)
	for _, p := range []pattern{inv.tag, inv.workDir, inv.results, {words: inv.transferFiles}, {words: inv.returns}} {
		p.expand(j, verbatim)
	}
	for _, filter := range inv.filters {
		if !j.isSkipped {
			inv.evaluator.filter(j, filter.expand(j, verbatim))
		}
	}
	if err := inv.evaluator.errorAt(j.seq); err != nil {
		return err
	}
	if j.isSkipped {
		return errSkipped
	}
	return nil
}

// perlFrontend wraps the inputs, the launcher and the sink of a run with Perl code. It evaluates a job's
// code when the job is about to start, since the code may look at the clock or at files, and in the order
// of the inputs, since the code may have state.
type perlFrontend struct {
	input.Source
	runner.Sink
	inv *Invocation

	mu      sync.Mutex     // guards the rest
	waiting []input.Record // produced and not yet evaluated, in order
	last    int            // the highest record number (Record.N) produced so far

	order sync.Mutex // held while jobs are evaluated
}

// wrapForPerl makes a configured run evaluate the Perl code, if there is any.
func (inv *Invocation) wrapForPerl(cfg *runner.Config) {
	if inv.usesPerl() {
		f := &perlFrontend{Source: cfg.Inputs, Sink: cfg.Frontend.Sink, inv: inv}
		cfg.Inputs = f
		cfg.Frontend.Launcher = f
		cfg.Frontend.Sink = f
	}
}

// Records implements input.Source.
func (f *perlFrontend) Records(ctx context.Context) iter.Seq2[input.Record, error] {
	return func(yield func(input.Record, error) bool) {
		for r, err := range f.Source.Records(ctx) {
			f.mu.Lock()
			if r.N > f.last {
				f.last = r.N
				f.waiting = append(f.waiting, r)
			}
			f.mu.Unlock()
			if !yield(r, err) {
				return
			}
		}
	}
}

// evaluate runs the code of a job. Jobs can be launched out of order, so it first runs the code of all earlier
// jobs that are not yet evaluated.
func (f *perlFrontend) evaluate(r input.Record, slot int) error {
	f.order.Lock()
	defer f.order.Unlock()
	for _, earlier := range f.takeWaiting(r.N) {
		if earlier.N < r.N {
			_ = f.inv.evaluate(earlier, f.inv.slotOf(earlier)) // the earlier job gets the same result when it is launched
		}
	}
	return f.inv.evaluate(r, slot)
}

// takeWaiting removes and returns the waiting records up to number n.
func (f *perlFrontend) takeWaiting(n int) (taken []input.Record) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.waiting) > 0 && f.waiting[0].N <= n {
		taken = append(taken, f.waiting[0])
		f.waiting = f.waiting[1:]
	}
	return taken
}

// Words implements runner.Launcher. The words identify the job, so they contain its Perl code instead of what the code
// evaluates to, which may differ between runs.
func (f *perlFrontend) Words(r input.Record) []string {
	inv := f.inv
	j := inv.values(r, 1)
	j.expandsToCode = true
	line := inv.command.line(j, inv.shell.quote)
	if inv.opts.workDir != "" {
		line = "cd " + inv.shell.quote(inv.workDir.expand(j, verbatim)) + "; " + line
	}
	for _, filter := range inv.filters {
		line += " # if " + filter.expand(j, verbatim)
	}
	return []string{"sh", "-c", line}
}

// Launch implements runner.Launcher.
func (f *perlFrontend) Launch(r input.Record, slot int, host string) (runner.Launch, error) {
	if err := f.evaluate(r, slot); err != nil {
		return runner.Launch{Line: f.inv.line(r, slot)}, err
	}
	return f.inv.Launch(r, slot, host)
}

// End implements runner.Sink. After an error in the Perl code, the earlier jobs finish and then the run ends.
func (f *perlFrontend) End(x *runner.Execution) error {
	evaluator := f.inv.evaluator
	seq := x.Input.Number()
	if x.Slot == 0 { // the job was not launched
		_ = f.evaluate(x.Input, f.inv.slotOf(x.Input)) // errorAt, below, reports any error in the Perl code
	}
	// Turn the skip into an ordinary failure with an exit code, for which no message is printed.
	if errors.Is(x.Err, errSkipped) {
		x.Code = skippedCode
		x.Err = exec.NewFailure(errSkipped.Error(), x.Result, nil)
	}
	if evaluator.errorAt(seq) != nil {
		release(x.Input)
	} else if err := f.Sink.End(x); err != nil {
		return err
	}
	evaluator.dropResults(seq)
	return evaluator.finalError()
}

// closePerl stops the perl process, and returns the error in the Perl code that has ended the run, if any.
func (inv *Invocation) closePerl() error {
	inv.evaluator.close()
	return inv.evaluator.errorAt(math.MaxInt)
}
