package ec2

import (
	"cmp"
	"fmt"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/registry"
)

// This file explains why nothing is launched for a queued job, and what would change that.

// noSandbox is the reason for not launching after failLimit instances in a row never requested program jobs.
const noSandbox = "the latest instances never asked for programs: check their logs, then retry with 'workmanager fleet pause' and 'fleet resume'"

// whyUnfit returns why nothing is launched for a job of a registered program, or "" if the fleet can run the job.
// handler is nil for a sandboxed program. The text is shown to clients, not only to operators.
func (p *planner) whyUnfit(handler *registry.Program, n jobs.Needs) string {
	switch {
	case handler == nil && !p.cfg.Runs.Programs():
		return "the program is sandboxed, and the fleet runs only handlers: restart the nodes with --fleet-runs both"
	case handler != nil && !p.cfg.Runs.Handlers():
		return "the fleet runs only sandboxed programs: restart the nodes with --fleet-runs handlers or both"
	case handler != nil && p.in.LeaderLacksHandlers:
		return "the other node leads the fleet and launches nothing for handlers: upgrade it, and start it with --fleet-runs " + p.cfg.Runs.String()
	}
	if why := p.in.Shapes.whyNoneFits(n); why != "" {
		return why
	}
	if handler == nil {
		if p.in.WithoutPrograms >= failLimit {
			return noSandbox
		}
	} else if f := p.in.blockingFailure(handler); f != nil {
		return whyBlocked(p.now, f)
	}
	return ""
}

// blockingFailure returns the failures of a version if it is blocked, or else nil.
func (in *Input) blockingFailure(version *registry.Program) *VersionFailure {
	for i := range in.Failures {
		if f := &in.Failures[i]; f.ID == version.ID.String() && f.IsBlocked() {
			return f
		}
	}
	return nil
}

// whyBlocked explains a blocked version. Clients read the text, so it quotes nothing of the program's output.
func whyBlocked(now time.Time, f *VersionFailure) string {
	const retry = "add a new version, or retry with 'workmanager fleet pause' and 'fleet resume'"
	why := fmt.Sprintf("%s failed to start on %d instances in a row", f.Kind, failLimit)
	if f.Trials > 0 {
		why += " and in " + jobs.Plural(f.Trials, "trial")
	}
	switch {
	case f.TrialAt.IsZero():
		return why + ", and no trial is left: " + retry
	case now.Before(f.TrialAt):
		return fmt.Sprintf("%s, and the next trial is at %s UTC: wait, %s", why, f.TrialAt.UTC().Format(time.TimeOnly), retry)
	}
	return why + ", so one instance tries it first"
}

// whyUnserved explains the jobs of a kind that no registered program may run. Only operators read the text.
func (p *planner) whyUnserved(k *Program) string {
	u := k.Unserved
	switch u.Cause {
	case registry.UnservedProblem:
		return u.Problem
	case registry.UnservedPaused:
		return "the jobs are paused: run 'workmanager queue resume', with --kind " + k.Kind + " if only this kind is paused"
	case registry.UnservedOtherClient:
		owner := "an operator"
		if u.Owner != "" {
			owner = "client " + u.Owner
		}
		return fmt.Sprintf("%s serves only the jobs of client %s (--as), not the jobs of %s: submit them with a token of %[2]s, or start a worker for them",
			k.Handler.Kind(), k.Handler.As, owner)
	}
	advice := "run " + ServeCommand(k.Kind, u.Owner)
	if u.Owner == "" {
		advice += " and submit the jobs with that client's token"
	}
	if !p.cfg.Runs.Handlers() {
		advice = "restart the nodes with --fleet-runs handlers or both, then " + advice
	}
	if p.cfg.Runs.Programs() {
		advice = fmt.Sprintf("for an application's handlers, %s; for a command that needs no network, run 'workmanager program add %s FILE'", advice, k.Kind)
	}
	return "no program is registered for this kind: " + advice
}

// ServeCommand returns the quoted command that puts a client's jobs of a kind on the fleet. client may be "".
func ServeCommand(kind, client string) string {
	return fmt.Sprintf("'workmanager program add NAME --serves %s --as %s --with DIR -- COMMAND'", kind, cmp.Or(client, "CLIENT"))
}
