package runner

import (
	"context"
	"errors"
	"syscall"
)

var (
	// ErrCancelled is returned if a user has cancelled the run.
	ErrCancelled = errors.New("the run was cancelled")
	// ErrJobCancelled is the error of a job that a user has cancelled.
	ErrJobCancelled = errors.New("the job was cancelled; --fresh starts the run over, with this job")
)

// Run executes all jobs and returns when their outputs are delivered. Failed jobs are counted
// in the summary; an error concerns the whole run. When ctx is done, Run stops the programs and
// leaves the remaining jobs to the next invocation.
func Run(ctx context.Context, cfg Config) (Summary, error) {
	s, err := newSetup(cfg)
	if err != nil {
		return Summary{}, err
	}
	return s.run(ctx)
}

func (s *setup) run(ctx context.Context) (Summary, error) {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	s.abort = abortFunc(abort)
	inv := s.newInvocation()
	if inv.node != nil {
		ctx = inv.node.Join(ctx, s.cfg)
	}
	defer inv.close()
	if err := inv.open(ctx); err != nil {
		return Summary{}, err
	}

	e := s.newEngine(ctx, inv)
	defer e.backend.Close()
	if err := e.prepare(ctx); err != nil {
		return e.tally.result(), err
	}
	err := e.runJobs(ctx)
	if errors.Is(err, ErrCancelled) {
		err = errors.Join(err, inv.markCancelled())
	}
	if s.cfg.BeforeCleanup != nil {
		s.cfg.BeforeCleanup(e.tally.result())
	}
	switch {
	case errors.Is(err, syscall.EPIPE) && s.policy.EndsWithReader:
		err = errors.Join(err, e.finish(context.WithoutCancel(ctx), inv))
	case err == nil && s.isFinished(e.tally.result()):
		err = e.finish(ctx, inv)
	}
	return e.tally.result(), err
}

// isFinished reports whether an invocation without an error leaves nothing to resume.
func (s *setup) isFinished(sum Summary) bool {
	switch {
	case s.cfg.Detach:
		return false
	case sum.IsHalted && s.cfg.Halt.On != OnDone:
		return s.cfg.Halt.On == OnSuccess
	}
	return sum.Failed == 0 || s.policy.EndsDespiteFailures
}
