package runner

import (
	"cmp"
	"context"
	"slices"
	"time"

	"workmanager/node/runner/input"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// This file keeps a resume from reusing outdated results; rules.JudgeResume decides which those are.

// streamCheckTime is how long a resume reads ahead in a stream before its first job, if a result may be outdated.
const streamCheckTime = 2 * time.Second

// resumeGuard checks the results that a run is about to reuse. Its methods restore and judge are safe for concurrent use.
type resumeGuard struct {
	cfg            *Config
	policy         *Policy
	began          time.Time // results do not age during an invocation
	source         *jobSource
	changes        *changeFinder
	ledger         *ledger
	tracker        *resultTracker
	planner        *Planner
	backend        Backend
	resultWarnings *resultWarnings
}

// isOn reports whether outdated results are refused. --key and --update have rules of their own.
func (g *resumeGuard) isOn() bool {
	return g.policy.RefusesOutdated && !g.cfg.Resume && !g.cfg.Update && g.cfg.Key == ""
}

// checkInputs returns an error if a job would reuse an outdated result. It is called before the first job. A stream may
// never end, so only its start is checked, and restore refuses the rest one by one.
func (g *resumeGuard) checkInputs(ctx context.Context, scan *inputScan) error {
	if !g.isOn() || !g.mayBeOutdated(scan) {
		return nil
	}

	inputs := g.cfg.Inputs
	if !inputs.IsRepeatable() {
		inputs, g.cfg.Inputs = input.Peek(ctx, inputs, streamCheckTime)
	}

	for spec, err := range g.source.jobsOf(ctx, inputs, g.source.newTargets()) {
		if err != nil {
			return err
		}
		j := newJob(spec)
		j.Record = g.ledger.journal.Peek(j.Hash)
		if j.invalid != nil || j.Record == nil || j.Record.State != journal.Done {
			continue
		}
		if refusal := g.judge(j); refusal != nil && g.isReusable(ctx, j) {
			return refusal
		}
	}
	return nil
}

// mayBeOutdated reports whether any recorded result can be outdated. It reads no record.
func (g *resumeGuard) mayBeOutdated(scan *inputScan) bool {
	for version := range scan.versions {
		worst := rules.ResumeFacts{Changes: g.changes.changedSince(version), FailedAt: g.ledger.past.FailedAfter(time.Time{}), Now: g.began}
		if rules.JudgeResume(worst) != nil {
			return true
		}
	}
	return false
}

// isReusable reports whether a job would get the result of j.Record, rather than run again.
func (g *resumeGuard) isReusable(ctx context.Context, j *Job) bool {
	f, err := g.planner.readFacts(ctx, j, j.Record)
	return err == nil && rules.Plan(f).Reason == rules.Reuse && g.backend.Verify(j) == nil
}

// judge returns an error if the result of j.Record must not be reused.
func (g *resumeGuard) judge(j *Job) error {
	if !g.isOn() {
		return nil
	}

	isCell := func(f journal.File) bool { return f.Role == journal.Read && slices.Contains(j.Input.Fields, f.Name) }
	return rules.JudgeResume(rules.ResumeFacts{
		Changes:   g.changes.changedSinceRecord(j.Record),
		NamesFile: j.Record.IsFile || j.Record.InputChange.HasChanged() || slices.ContainsFunc(j.Record.Files, isCell),
		FailedAt:  g.ledger.past.FailedAfter(j.Record.Time),
		Now:       g.began,
	})
}

// restore is Backend.Restore for a result that is not outdated.
func (g *resumeGuard) restore(ctx context.Context, j *Job) error {
	if refusal := g.judge(j); refusal != nil {
		return cmp.Or(g.backend.Verify(j), refusal) // if the result is lost, the job runs again
	}

	g.tracker.current.add(j.Record.ID)
	if err := g.backend.Restore(ctx, j); err != nil {
		return err
	}

	if !g.cfg.Update || g.cfg.Key != "" { // announceResume warns under --key
		return nil
	}
	if changed := g.changes.changedSinceRecord(j.Record); len(changed) > 0 {
		g.resultWarnings.warn(g.cfg.describeOutdated(changed, rules.Reuse))
	}
	return nil
}

// recordFailure records that the invocation has ended with failed jobs, from when on its results age.
func (g *resumeGuard) recordFailure() {
	if g.policy.RefusesOutdated {
		_ = g.ledger.appendEvent(journal.Event{Type: journal.EventFailed, Time: time.Now().UnixNano()}) // an error stops the run
	}
}
