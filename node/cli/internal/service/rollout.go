package service

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/ctxtime"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	rolloutTimeout = 20 * time.Minute // the default of "program add --timeout"
	// rolloutInterval is how often the state of a rollout is requested.
	rolloutInterval = time.Second
)

// rollout waits for the fleet to run a new version, for "program add --wait".
type rollout struct {
	ui         *term.Terminal
	client     *client.Client
	earlier    []api.Program // registered before this command
	waitReason string        // what the command is waiting for, as last printed
}

// prepareRollout returns an error if it is known before the registration that the rollout cannot succeed.
func prepareRollout(ctx context.Context, ui *term.Terminal, cl *client.Client) (*rollout, error) {
	f, err := cl.Rollout(ctx, "", "")
	switch {
	case jobs.CodeOf(err) == jobs.CodeConflict || jobs.CodeOf(err) == jobs.CodeNotFound:
		return nil, &term.Failure{Exit: term.ExitFailed, Code: string(jobs.CodeConflict), Err: err, Hint: "nothing was registered; omit --wait to register the version without a check"}
	case err != nil:
		return nil, err
	case len(f.Instances) == 0 && f.PauseAsked:
		return nil, launchBlockedError("launches are paused", "nothing was registered; run 'workmanager fleet resume' first")
	case len(f.Instances) == 0 && f.Max == 0:
		return nil, launchBlockedError("--max-workers is 0", "nothing was registered; raise --max-workers at both nodes first")
	}
	all, err := cl.Programs(ctx)
	return &rollout{ui: ui, client: cl, earlier: all.Programs}, err
}

func launchBlockedError(why, hint string) *term.Failure {
	return &term.Failure{Exit: term.ExitFailed, Code: "rollout_held", Err: fmt.Errorf("the fleet has no worker and may launch none: %s", why), Hint: hint}
}

// run waits until the rollout of the added version has ended, and undoes it unless it has succeeded.
func (r *rollout) run(ctx context.Context, added api.ProgramList, timeout time.Duration) error {
	if len(added.Programs) != 1 {
		return fmt.Errorf("cannot await the version: the node has returned %d programs, want 1", len(added.Programs))
	}
	p := added.Programs[0]
	hint := fmt.Sprintf("%s stays registered: 'workmanager fleet ls' shows its state, and 'workmanager program rm %[1]s' removes it", p.Kind)
	waiting, cancel := withTimeout(ctx, timeout, hint)
	defer cancel()
	end, err := r.await(waiting, p)
	if err != nil {
		if ctx.Err() != nil {
			r.ui.Say("%s", hint)
		}
		return term.WithNotFoundHint(err, "'workmanager program ls' lists the programs")
	}
	if end.State == api.RolloutDone {
		r.ui.Say("%s", display.Printable(end.Why))
		return nil
	}
	failure := launchBlockedError(end.Why, end.Hint)
	if end.State != api.RolloutHeld {
		failure = &term.Failure{Exit: term.ExitFailed, Code: "rollout_failed", Err: errors.New(end.Why)}
	}
	for line := range strings.Lines(end.Stderr) {
		failure.Err = fmt.Errorf("%w\n    %s", failure.Err, strings.TrimRight(line, "\r\n"))
	}
	failure.Err = fmt.Errorf("%w\n%s", failure.Err, r.undo(ctx, p))
	return failure
}

// await returns the final state of a rollout. It keeps polling while the nodes restart.
func (r *rollout) await(ctx context.Context, p api.Program) (*api.Rollout, error) {
	caller := rand.Text() // identifies this command to the node in all its polls
	r.ui.Say("%s is registered; waiting for its rollout", p.Kind)
	for {
		f, err := r.client.Rollout(ctx, p.ID, caller)
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case err != nil && term.Classify(ctx, err).Exit == term.ExitUnreachable:
			r.printWaitReason("a node to respond")
		case err != nil:
			return nil, fmt.Errorf("stopped waiting for %s, and removed nothing: %w", p.Kind, err)
		case f.Rollout == nil:
			return nil, fmt.Errorf("the node's response lacks the rollout of %s", p.Kind)
		case f.Rollout.State != api.RolloutWaiting:
			return f.Rollout, nil
		default:
			r.printWaitReason(f.Rollout.Why)
		}
		_ = ctxtime.Sleep(ctx, rolloutInterval) // if ctx is done, the next request reports that
	}
}

func (r *rollout) printWaitReason(what string) {
	if what != r.waitReason {
		r.waitReason = what
		r.ui.Say("waiting for %s", display.Printable(what))
	}
}

// undo unregisters p and describes the outcome. A registration made by an earlier command is kept, since
// it may have worked for a long time and failed now only because of an outage.
func (r *rollout) undo(ctx context.Context, p api.Program) string {
	if slices.ContainsFunc(r.earlier, func(other api.Program) bool { return other.ID == p.ID }) {
		return fmt.Sprintf("%s was registered before this command, and stays: 'workmanager program rm %[1]s' removes it", p.Kind)
	}
	if _, err := r.client.RemoveRegistration(ctx, p); err != nil && jobs.CodeOf(err) != jobs.CodeNotFound {
		return fmt.Sprintf("cannot remove %s, so run 'workmanager program rm %[1]s': %v", p.Kind, err)
	}
	all, err := r.client.Programs(ctx)
	if err != nil {
		return fmt.Sprintf("removed %s; cannot list the other versions: %v", p.Kind, err)
	}
	for _, other := range all.Programs {
		if other.Name == p.Name && other.Default {
			return fmt.Sprintf("removed %s; %s serves", p.Kind, other.Kind)
		}
	}
	return fmt.Sprintf("removed %s; no version of %s serves, so its jobs stay queued", p.Kind, p.Name)
}
