package run

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/run/journal"
	"workmanager/node/run/rules"
)

// A check of more than manyInputs inputs is announced after slowCheckTime.
const (
	manyInputs    = 1000
	slowCheckTime = 2 * time.Second
)

// survey is what a run learns from its inputs and its journal before the first job.
type survey struct {
	total int // of the inputs; -1 for a stream
	// resumed counts the jobs that an earlier invocation has left, done those with a valid result, and
	// versions the results by the version of the program.
	resumed, done int
	versions      map[string]int
	cutOff        []journal.Hash
}

func (s *survey) add(o journal.Outline) {
	s.resumed++
	switch o.State {
	case journal.Done:
		s.done++
		s.versions[o.Version]++
	case journal.Started:
		s.cutOff = append(s.cutOff, o.Job)
	}
}

// survey counts repeatable inputs, and refuses the run if an input file or a target is invalid.
func (inv *invocation) survey(ctx context.Context) (*survey, error) {
	s := &survey{total: -1, versions: map[string]int{}}
	isRepeatable := inv.Inputs.IsRepeatable()
	if isRepeatable {
		if err := inv.surveyInputs(ctx, s); err != nil {
			return nil, err
		}
	}
	if inv.ledger.journal == nil {
		return s, nil
	}
	for o := range inv.ledger.journal.Outlines() {
		// A glob no longer matches an input that a cut-off job has removed.
		isCounted := !isRepeatable || o.State == journal.Started
		if isCounted && !o.IsActive {
			s.add(o)
		}
	}
	return s, nil
}

func (inv *invocation) surveyInputs(ctx context.Context, s *survey) error {
	var set inputSet
	began := time.Now()
	announce := sync.OnceFunc(func() { inv.Observer.Notice("checking the inputs") })
	for j, err := range inv.jobs(ctx, inv.newTargets()) {
		if err == nil {
			err = inv.surveyJob(j, s)
		}
		if err != nil {
			return err
		}
		set.add(j.hash)
		if set.count%manyInputs == 0 && inv.policy.AnnouncesResume && time.Since(began) > slowCheckTime {
			announce()
		}
	}
	s.total = set.count
	return inv.lockInputs(set)
}

func (inv *invocation) surveyJob(j *jobSpec, s *survey) error {
	if j.IsFile && j.invalid != nil && !j.isQuoted { // an unsafe name fails only a single job
		return j.invalid
	}
	var o journal.Outline
	isKnown := false
	if inv.ledger.journal != nil {
		o, isKnown = inv.ledger.journal.Outline(j.hash)
	}
	hasRemovedInput := o.State == journal.Done && !o.HasInput
	if j.IsFile && !hasRemovedInput && o.State != journal.Started {
		if _, err := inv.checkInput(j); err != nil {
			return err
		}
	}
	if !isKnown || o.IsActive || o.State == journal.Forgotten || o.State == journal.Started {
		return nil
	}
	mayBeStale := o.State == journal.Done && o.HasInput && inv.Key == ""
	if !mayBeStale || inv.ledger.journal.Peek(j.hash).Input == inv.statInput(j) {
		s.add(o)
	}
	return nil
}

func (inv *invocation) restartHint() string {
	if inv.Key != "" {
		return "another --key starts over"
	}
	return "--fresh starts over"
}

// announceResume tells the user what earlier invocations have left.
func (inv *invocation) announceResume(s *survey) {
	restart := inv.restartHint()
	if s.resumed > 0 && inv.past.IsUnfinished {
		count := jobs.Plural(s.done, "job")
		if s.total >= 0 {
			count = jobs.Commas(int64(s.done)) + " of " + jobs.Plural(s.total, "job")
		}
		began := inv.past.Began.Local().Format(time.DateTime)
		inv.Observer.Notice(fmt.Sprintf("resuming the run that began at %s: %s already done; %s", began, count, restart))
	}
	var outdated int
	var changed []string
	for version, n := range s.versions {
		if names := inv.changesSince(version); len(names) > 0 {
			outdated += n
			changed = rules.MergeNames(changed, names)
		}
	}
	if outdated > 0 {
		inv.doubts.warn(OutdatedText(outdated, changed) + "; " + restart)
	}
	inv.announceCutOff(s.cutOff)
}

func (inv *invocation) announceCutOff(hashes []journal.Hash) {
	var names, touched []string
	for _, hash := range hashes {
		r := inv.ledger.journal.Peek(hash)
		names = append(names, r.Name)
		now := journal.Stat(r.Name)
		if r.Input.Exists() && now.Exists() && !now.IsDir && !now.HasSameMetadata(r.Input) {
			touched = append(touched, r.Name)
		}
	}
	if len(names) > 0 {
		slices.Sort(names)
		inv.Observer.Notice(CutOffText(names))
	}
	if len(touched) > 0 {
		slices.Sort(touched)
		inv.doubts.warn("changed since the job was started, so a program that edits in place may be applied twice: " + display.List(touched))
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

// ListText is display.List.
func ListText(names []string) string { return display.List(names) }
