package runner

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// The user is notified if checking more than manyInputs inputs takes longer than slowCheckTime.
const (
	manyInputs    = 1000
	slowCheckTime = 2 * time.Second
)

// inputScan holds the counts taken from the inputs and the journal before the first job.
type inputScan struct {
	total int // number of inputs; -1 for a stream
	// resumed counts the jobs recorded by an earlier invocation, and done those with a valid result. versions counts the
	// results for each version of the program.
	resumed, done int
	versions      map[string]int
	cutOff        []journal.Hash
}

func (s *inputScan) add(o journal.Outline) {
	s.resumed++
	switch o.State {
	case journal.Done:
		s.done++
		s.versions[o.Version]++
	case journal.Started:
		s.cutOff = append(s.cutOff, o.Job)
	}
}

// inputScanner checks the inputs before the first job, and describes the earlier progress.
type inputScanner struct {
	cfg             *Config
	announcesResume bool // see Policy
	command         *CommandLine
	source          *jobSource
	stamper         *stamper
	changes         *changeFinder
	ledger          *ledger
	resultWarnings  *resultWarnings
}

// scan counts repeatable inputs, and refuses the run if an input file or a target is invalid.
func (v *inputScanner) scan(ctx context.Context) (*inputScan, error) {
	s := &inputScan{total: -1, versions: map[string]int{}}
	isRepeatable := v.cfg.Inputs.IsRepeatable()
	if isRepeatable {
		if err := v.scanInputs(ctx, s); err != nil {
			return nil, err
		}
	}
	if v.ledger.journal == nil {
		return s, nil
	}
	for o := range v.ledger.journal.Outlines() {
		// scanInputs has counted the jobs of repeatable inputs, except those that were cut off. They are counted from the journal,
		// since such a job may have removed its input, which a glob then no longer matches.
		isCounted := !isRepeatable || o.State == journal.Started
		if isCounted && !o.IsActive {
			s.add(o)
		}
	}
	return s, nil
}

func (v *inputScanner) scanInputs(ctx context.Context, s *inputScan) error {
	var set inputSet
	began := time.Now()
	announce := sync.OnceFunc(func() { v.cfg.Observer.Notice("checking the inputs") })
	for j, err := range v.source.jobs(ctx, v.source.newTargets()) {
		if err == nil {
			err = v.scanJob(j, s)
		}
		if err != nil {
			return err
		}
		set.add(j.Hash)
		if set.count%manyInputs == 0 && v.announcesResume && time.Since(began) > slowCheckTime {
			announce()
		}
	}
	s.total = set.count
	return v.ledger.lockInputs(set)
}

func (v *inputScanner) scanJob(j *JobSpec, s *inputScan) error {
	if j.Input.IsFile && j.invalid != nil && !j.IsQuoted { // a name that cannot be quoted fails only its own job
		return j.invalid
	}
	var o journal.Outline
	isKnown := false
	if v.ledger.journal != nil {
		o, isKnown = v.ledger.journal.Outline(j.Hash)
	}
	hasRemovedInput := o.State == journal.Done && !o.HasInput
	if j.Input.IsFile && !hasRemovedInput && o.State != journal.Started {
		if _, err := v.command.checkInput(j); err != nil {
			return err
		}
	}
	if !isKnown || o.IsActive || o.State == journal.Forgotten || o.State == journal.Started {
		return nil
	}
	mayBeStale := o.State == journal.Done && o.HasInput && v.cfg.Key == ""
	if !mayBeStale || v.ledger.journal.Peek(j.Hash).Input == v.stamper.statInput(j) {
		s.add(o)
	}
	return nil
}

func (c *Config) restartHint() string {
	switch {
	case c.Key == "":
		return "--fresh starts over"
	case c.Update: // it would skip the jobs under any key
		return "another --key without --update starts over"
	}
	return "another --key starts over"
}

// describeOutdated returns the warning about an unknown number of results from an old version of the command.
func (c *Config) describeOutdated(changed []string, why rules.Reason) string {
	return display.List(changed) + " changed; results from the old version kept; " + c.outdatedHint(changed, why)
}

// outdatedHint explains how to replace the results from an old version of the command, and how to keep them without a
// warning. why is the reason that their jobs do not run.
func (c *Config) outdatedHint(changed []string, why rules.Reason) string {
	const touch = "; to keep them and end this warning, touch the results"
	switch {
	case why == rules.UpToDate:
		return c.restartHint() + touch
	case c.Key == "" && c.Update:
		return c.restartHint() + touch + " and let this run finish"
	case c.Key == "":
		return c.restartHint() + "; the warning ends when this run has finished"
	case c.Out != "" || len(c.Return) > 0:
		return c.restartHint() + "; to keep them, touch the results and use another --key with --update"
	case slices.Contains(changed, emptyCellChange): // the user cannot undo it
		return c.restartHint()
	}
	return c.restartHint() + "; undoing the change ends this warning"
}

// announceResume tells the user what earlier invocations have left.
func (v *inputScanner) announceResume(s *inputScan) {
	restart := v.cfg.restartHint()
	if s.resumed > 0 && v.ledger.past.IsUnfinished {
		done := s.done - v.countRemade(s.versions)
		count := jobs.Plural(done, "job")
		if s.total >= 0 {
			count = jobs.Commas(int64(done)) + " of " + jobs.Plural(s.total, "job")
		}
		began := v.ledger.past.Began.Local().Format(time.DateTime)
		v.cfg.Observer.Notice(fmt.Sprintf("resuming the run that began at %s: %s already done; %s", began, count, restart))
	}
	if v.cfg.Key != "" {
		v.warnOfOldVersions(s.versions)
	}
	v.announceCutOff(s.cutOff)
}

// countRemade returns how many results --update is expected to make again, since a file of the command has changed.
func (v *inputScanner) countRemade(versions map[string]int) (count int) {
	if !v.cfg.Update || v.cfg.Key != "" {
		return 0
	}
	for version, n := range versions {
		if len(v.changes.version.selectFiles(v.changes.changedSince(version))) > 0 {
			count += n
		}
	}
	return count
}

// warnOfOldVersions warns of the results that a key keeps from other versions of the command.
func (v *inputScanner) warnOfOldVersions(versions map[string]int) {
	var outdated int
	var changed []string
	for version, n := range versions {
		if names := v.changes.changedSince(version); len(names) > 0 {
			outdated += n
			changed = rules.MergeNames(changed, names)
		}
	}
	if outdated > 0 {
		v.resultWarnings.warn(OutdatedText(outdated, changed) + "; " + v.cfg.outdatedHint(changed, rules.Reuse))
	}
}

func (v *inputScanner) announceCutOff(hashes []journal.Hash) {
	var names, touched []string
	for _, hash := range hashes {
		r := v.ledger.journal.Peek(hash)
		names = append(names, r.Name)
		now := journal.Stat(r.Name)
		if r.Input.Exists() && now.Exists() && !now.IsDir && !now.HasSameMetadata(r.Input) {
			touched = append(touched, r.Name)
		}
	}
	if len(names) > 0 {
		slices.Sort(names)
		v.cfg.Observer.Notice(CutOffText(names))
	}
	if len(touched) > 0 {
		slices.Sort(touched)
		v.resultWarnings.warn("changed since the job was started, so a program that edits in place may be applied twice: " + display.List(touched))
	}
}

// OutdatedText describes the results from an old version of the changed files.
func OutdatedText(results int, changed []string) string {
	return fmt.Sprintf("%s changed; %s from the old version kept", display.List(changed), jobs.Plural(results, "result"))
}

// CutOffText describes the jobs whose programs were stopped.
func CutOffText(names []string) string {
	return fmt.Sprintf("%s cut off, whose results may be incomplete: %s", jobs.Plural(len(names), "job"), display.List(names))
}
