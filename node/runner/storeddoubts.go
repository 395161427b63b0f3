package runner

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// This file handles the doubts that are stored with a result, and reports them when a run ends.

var doubtTexts = map[journal.DoubtKind]string{
	journal.InputReplaced:  "its input changed while its job ran",
	journal.Unwritten:      "its job did not write it",
	journal.Outdated:       "its job did not write it again after its inputs or its command had changed",
	journal.LeftOnHost:     "its job left files on another machine",
	journal.KilledChildren: "its program exited before its children",
	journal.Unwatched:      "its job ran before a change of a file that was not watched then",
}

// resultHint explains how to end a doubt about a result file.
const resultHint = "removing a result runs its job, and touch accepts it"

// doubtCounter counts the jobs of an invocation whose results are in doubt. It is safe for concurrent use.
type doubtCounter struct {
	cfg            *Config
	resultWarnings *resultWarnings
	// recordedChanges returns what the recorded jobs of the command did to their inputs. It reads them once.
	recordedChanges func() map[journal.Hash]journal.InputChange
	// hasEditedInPlace reports whether recordedChanges suggests that the command edits its own inputs; see rules.EditsInPlace.
	hasEditedInPlace func() bool

	mu           sync.Mutex // guards the rest
	hasKeptInput bool       // some job's inputs did not change while it ran
	changes      map[journal.Hash]journal.InputChange
	doubted      map[journal.Hash]doubtedJob
}

// doubtedJob is a job with a doubt to report.
type doubtedJob struct {
	position int // among the inputs
	name     string
	earlier  []journal.Doubt // the doubts from earlier invocations that still apply
	// unwatched is a doubt that each invocation derives again; see rules.Decision.
	unwatched *rules.UnwatchedInput
	// hasReplacedInput is set if an input changed during this invocation's attempt.
	hasReplacedInput bool
}

func newDoubtCounter(t *resultTracker) *doubtCounter {
	c := &doubtCounter{
		cfg: t.cfg, resultWarnings: t.resultWarnings, recordedChanges: sync.OnceValue(t.readInputChanges),
		changes: map[journal.Hash]journal.InputChange{}, doubted: map[journal.Hash]doubtedJob{},
	}
	c.hasEditedInPlace = sync.OnceValue(func() bool { return rules.EditsInPlace(c.recordedChanges()) })
	return c
}

// readInputChanges returns what the latest success of each of the command's jobs did to its inputs.
func (b *resultTracker) readInputChanges() map[journal.Hash]journal.InputChange {
	if b.results != nil {
		return b.results.InputChanges(b.command.hash)
	}
	changes := map[journal.Hash]journal.InputChange{}
	for job, trace := range b.ledger.traces() {
		changes[job] = trace.InputChange
	}
	return changes
}

func isInputReplaced(d journal.Doubt) bool { return d.Kind == journal.InputReplaced }

// count adds a job that has ended, or replaces its earlier outcome.
func (c *doubtCounter) count(j *Job) {
	if j.err != nil || j.Record == nil {
		return
	}

	job := doubtedJob{position: j.Input.N, name: j.Name, unwatched: j.unwatched}
	if j.Origin == FromEarlier {
		job.earlier = rules.StandingDoubts(j.Record.Doubts, journal.Stat)
	} else {
		job.earlier = j.attempts.inheritedDoubts
		job.hasReplacedInput = j.attempts.hasReplacedInput
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	switch change := j.Record.InputChange; {
	case change == journal.InputKept:
		c.hasKeptInput = true
	case change.HasChanged():
		c.changes[j.Hash] = change
	}

	delete(c.doubted, j.Hash)
	if len(job.earlier) > 0 || job.hasReplacedInput || job.unwatched != nil {
		c.doubted[j.Hash] = job
	}
}

// editsInPlace reports whether the command seems to edit its own inputs, judging by the jobs of this and earlier
// invocations. c.mu is held.
func (c *doubtCounter) editsInPlace() bool {
	if c.hasKeptInput {
		return false
	}
	all := maps.Clone(c.recordedChanges())
	maps.Copy(all, c.changes)
	return rules.EditsInPlace(all)
}

// warn reports the inputs that changed during their jobs, and the reused results in doubt. All jobs must have ended.
func (c *doubtCounter) warn() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.doubted) == 0 {
		return
	}

	editsInPlace := c.editsInPlace()
	var replaced []string
	var reused, unwatched []doubtedJob
	for _, job := range slices.SortedFunc(maps.Values(c.doubted), func(a, b doubtedJob) int { return a.position - b.position }) {
		if editsInPlace {
			job.earlier = slices.DeleteFunc(slices.Clone(job.earlier), isInputReplaced)
		} else if job.hasReplacedInput {
			replaced = append(replaced, job.name)
		}
		if len(job.earlier) > 0 {
			reused = append(reused, job)
		}
		if job.unwatched != nil {
			unwatched = append(unwatched, job)
		}
	}

	if len(replaced) > 0 {
		c.resultWarnings.warnLast(display.List(replaced) + ": an input changed while its job ran, so the result may be out of date, unless the job made the change itself")
	}
	if len(reused) > 0 {
		c.resultWarnings.warnLast(c.describeReused(reused))
	}
	if len(unwatched) > 0 {
		c.resultWarnings.warnLast(c.describeUnwatched(unwatched))
	}
}

// countReused returns the subject and verb of a warning about n reused results.
func countReused(n int) string {
	if n == 1 {
		return "1 reused result is"
	}
	return jobs.Commas(int64(n)) + " reused results are"
}

// describeUnwatched returns the warning about the jobs that have a newer unwatched input, with the first as an example.
func (c *doubtCounter) describeUnwatched(reused []doubtedJob) string {
	input := reused[0].unwatched
	result, hint := input.Result, resultHint
	if result == "" {
		result, hint = "the result of "+reused[0].name, c.cfg.restartHint()
	}
	return fmt.Sprintf("%s in doubt (%s is newer than %s, which was made without watching that file); %s", countReused(len(reused)), input.Name, result, hint)
}

// describeReused returns the warning about the reused results of some jobs, with the first as an example.
func (c *doubtCounter) describeReused(reused []doubtedJob) string {
	count := countReused(len(reused))
	doubt := reused[0].earlier[0]
	reason := cmp.Or(doubtTexts[doubt.Kind], "unknown reason") // a later release may add kinds
	if len(doubt.Files) == 0 {
		return fmt.Sprintf("%s in doubt (the output of %s: %s); %s", count, reused[0].name, reason, c.cfg.restartHint())
	}
	var names []string
	for _, f := range doubt.Files {
		names = append(names, f.Name)
	}
	return fmt.Sprintf("%s in doubt (%s: %s); %s", count, display.List(names), reason, resultHint)
}

// doubtHistory reads and writes what the directory's journal of results has about the doubts of earlier runs.
type doubtHistory struct {
	tracker *resultTracker
}

// acceptancePatterns returns the Patterns of the journal.Attempt in which recordAcceptance lists the remaining doubts of r.
// No job has these patterns. The list cannot go into a new revision of r, since a record must be in the segment that has
// its output.
func acceptancePatterns(r *journal.Record) []string { return []string{"\x00accepted", string(r.ID[:])} }

// recordAcceptance records that the user has accepted a reused result in doubt, by touching or editing it. If the user
// removes that result later, findRejectedResult does not count it as rejected.
func (h doubtHistory) recordAcceptance(j *Job) {
	if h.tracker.results == nil || j.Reason != rules.Reuse {
		return
	}
	isAccepted := func(f journal.File) bool {
		now := journal.Stat(f.Name)
		return now.Exists() && !now.HasSameSizeAndMtime(f.Stamp)
	}
	hasAcceptedFile := func(d journal.Doubt) bool { return slices.ContainsFunc(d.Files, isAccepted) }
	if !slices.ContainsFunc(j.Record.Doubts, hasAcceptedFile) {
		return
	}
	a := &journal.Attempt{Author: h.tracker.currentAuthor(), State: journal.Released, ID: j.Record.ID, Patterns: acceptancePatterns(j.Record)}
	a.Doubts = rules.StandingDoubts(j.Record.Doubts, journal.Stat)
	_ = h.tracker.append(a) // an error stops the run
}

// dropAcceptedDoubts removes from r the doubts that the user has accepted, as stored by recordAcceptance.
func (h doubtHistory) dropAcceptedDoubts(r *journal.Record) {
	if h.tracker.results == nil || len(r.Doubts) == 0 {
		return
	}
	if a := h.tracker.results.LastOfJob(journal.Hash{}, acceptancePatterns(r)); a != nil && a.Time.After(r.Time) {
		h.tracker.results.Retain(a)
		r.Doubts = a.Doubts
	}
}

// findRejectedResult returns a LostResult if the user has removed a result in doubt, and otherwise nil. Such a result is
// not restored, and its job runs again even under --key.
func (r *Recorder) findRejectedResult(j *Job) *rules.LostResult {
	history := doubtHistory{r.tracker}
	for _, d := range j.Record.Doubts {
		i := slices.IndexFunc(d.Files, func(f journal.File) bool { return !Exists(f.Name) && history.wasPlaced(j, f.Name) })
		if i < 0 {
			continue
		}
		if isInputReplaced(d) && r.doubts.hasEditedInPlace() {
			continue
		}
		return &rules.LostResult{Cause: rules.Rejected, Text: d.Files[i].Name + " was in doubt, and is gone"}
	}
	return nil
}

// wasPlaced reports whether the named result of j.Record was ever put in place in this directory. Only then does a missing
// file mean that the user has removed it.
func (h doubtHistory) wasPlaced(j *Job, name string) bool {
	if name == j.OutputName() && j.Target.HasLeftover() { // a crash preceded the rename
		return false
	}
	if j.Record.Origin != journal.Adopted {
		return true
	}
	f := journal.FindFile(j.Record.Files, name)
	wasMissingAtAdoption := f != nil && f.Role == journal.Returned && !f.Stamp.Exists()
	return !wasMissingAtAdoption && h.isLastWriter(j.Record.ID, name)
}

// isLastWriter reports whether the last recorded write of a result in this directory belongs to the job with an ID.
func (h doubtHistory) isLastWriter(id jobs.ID, name string) bool {
	if h.tracker.results == nil {
		return false
	}
	a := h.tracker.results.LastOfFile(h.tracker.dir.resultName(name))
	return a != nil && a.ID == id
}

// restampDoubts returns a copy of doubts in which the named file has another stamp. A zero stamp drops the file from
// the doubts.
func restampDoubts(doubts []journal.Doubt, name string, stamp journal.Stamp) []journal.Doubt {
	doubts = slices.Clone(doubts)
	for i, d := range doubts {
		files := slices.Clone(d.Files)
		if f := journal.FindFile(files, name); f != nil {
			f.Stamp = stamp
		}
		doubts[i].Files = slices.DeleteFunc(files, func(f journal.File) bool { return !f.Stamp.Exists() })
	}
	return doubts
}

// restoreDoubtedMtime gives a restored target the mtime that its doubts have recorded. A new mtime would look as if the user
// had touched the file to accept the result.
func restoreDoubtedMtime(j *Job) error {
	for _, d := range j.Record.Doubts {
		if f := journal.FindFile(d.Files, j.Target.Name); f != nil {
			return os.Chtimes(f.Name, time.Time{}, time.Unix(0, f.Stamp.Mtime))
		}
	}
	return nil
}

// findInheritedDoubts returns the doubts of an earlier success about the results that a job's attempt has not touched.
func (h doubtHistory) findInheritedDoubts(j *Job, placement rules.Placement) []journal.Doubt {
	untouched := stampsByName(listUntouchedResults(j))
	if placement == rules.ToTarget { // stdout is about to replace it
		delete(untouched, j.Target.Name)
	}
	if h.tracker.results == nil || len(untouched) == 0 {
		return nil
	}

	job := h.tracker.describeJob(j.JobSpec)
	var doubts []journal.Doubt
	isSeen := map[*journal.Attempt]bool{nil: true}
	for _, name := range slices.Sorted(maps.Keys(untouched)) {
		a := h.tracker.results.LastOfFile(h.tracker.dir.resultName(name))
		if !isSeen[a] && a.Line == job.Line {
			doubts = append(doubts, a.Doubts...)
		}
		isSeen[a] = true
	}

	return rules.StandingDoubts(doubts, func(name string) journal.Stamp { return untouched[name] })
}
