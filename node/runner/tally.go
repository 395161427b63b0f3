package runner

import (
	"fmt"
	"sync"

	"workmanager/jobs"
	"workmanager/node/internal/display"
	"workmanager/node/runner/journal"
	"workmanager/node/runner/rules"
)

// Tally has the totals of an invocation, and passes them to the Observer. It is safe for concurrent use.
type Tally struct {
	observer       Observer
	resultWarnings *resultWarnings
	changes        *changeFinder

	mu        sync.Mutex // guards the rest
	summary   Summary
	total     int  // number of inputs, or of those read so far
	isGrowing bool // the inputs are a stream that has not ended
	hasFiles  bool // the inputs are files
	slots     []journal.Slots
	outdated  map[string]bool // caches whether each version of the command is outdated
	version   int64           // incremented whenever the progress changes

	hasWarnedOfLostFiles bool
}

// Update changes the summary.
func (t *Tally) Update(change func(*Summary)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(&t.summary)
}

func (t *Tally) result() Summary {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.summary.Doubts = t.resultWarnings.all()
	return t.summary
}

// Progress returns the totals, and a number that grows whenever they change.
func (t *Tally) Progress() (journal.Progress, int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return journal.Progress{Total: t.total, IsGrowing: t.isGrowing, Done: t.summary.Done, Failed: t.summary.Failed, Slots: t.slots}, t.version
}

// updatePlan applies a change of the slots or of the number of inputs.
func (t *Tally) updatePlan(change func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change()
	t.version++
	total := t.total
	if t.isGrowing {
		total = -1
	}
	t.observer.Planned(CountSlots(t.slots), total)
}

// CountSlots returns the total over all machines.
func CountSlots(machines []journal.Slots) (n int) {
	for _, m := range machines {
		n += m.Count
	}
	return n
}

// setPlan records the slots and the number of inputs, which is -1 for a stream.
func (t *Tally) setPlan(slots []journal.Slots, total int) {
	t.updatePlan(func() { t.slots, t.total, t.isGrowing = slots, max(total, 0), total < 0 })
}

func (t *Tally) SetSlots(slots []journal.Slots) { t.updatePlan(func() { t.slots = slots }) }

// setTotal records the final number of inputs.
func (t *Tally) setTotal(total int) { t.updatePlan(func() { t.total, t.isGrowing = total, false }) }

// raiseTotal records that j is the nth input.
func (t *Tally) raiseTotal(n int, j *JobSpec) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.total, t.hasFiles = max(t.total, n), j.Input.IsFile
	t.version++
}

func (t *Tally) InputsAreFiles() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.hasFiles
}

// contribution is a successful job's part of the summary.
type contribution struct {
	bytes    int64
	isBefore bool   // an earlier invocation did the job
	version  string // the command's version, if an earlier invocation of this run produced the result
}

func (j *Job) contribution() contribution {
	c := contribution{bytes: j.Bytes, isBefore: j.Origin == FromEarlier}
	if c.isBefore && j.Record.Source != nil && j.Record.Origin == journal.Own {
		c.version = j.Record.Source.Invocation.Version
	}
	return c
}

// add adds a contribution, or with the sign -1 subtracts it. t.mu is held.
func (t *Tally) add(c contribution, sign int) {
	sum := &t.summary
	sum.Done += sign
	sum.Bytes += int64(sign) * c.bytes
	if !c.isBefore {
		return
	}
	sum.Before += sign
	isOutdated, isKnown := t.outdated[c.version]
	if !isKnown {
		changed := t.changes.changedSince(c.version)
		isOutdated = len(changed) > 0
		t.outdated[c.version] = isOutdated
		sum.Changed = rules.MergeNames(sum.Changed, changed)
	}
	if isOutdated {
		sum.Outdated += sign
	}
}

// count adds a job that has ended. retracted is what was counted for the job before, or nil.
func (t *Tally) count(j *Job, retracted *contribution) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.version++
	if retracted != nil {
		t.add(*retracted, -1)
	}
	brief := ""
	if j.err != nil {
		t.summary.Failed++
		brief = j.attempts.describe(j.err)
	} else {
		t.add(j.contribution(), 1)
	}
	if j.Record != nil && len(j.Record.LostFiles) > 0 {
		isStoredDoubt := j.Origin == FromEarlier && len(j.Record.Doubts) > 0
		if !t.hasWarnedOfLostFiles && !isStoredDoubt { // warn only once; the summary lists all lost files
			t.hasWarnedOfLostFiles = true
			t.resultWarnings.warn(fmt.Sprintf("%s left files on another machine, where they are deleted: %s", j.Name, display.List(j.Record.LostFiles)))
		}
		t.summary.LostFiles = append(t.summary.LostFiles, j.Record.LostFiles...)
	}
	t.observer.Ended(Result{
		Input: j.Input, ID: j.ID, Target: j.OutputName(), Bytes: j.Bytes, Before: j.Origin == FromEarlier && j.err == nil,
		Err: j.err, Brief: brief, Retracts: retracted != nil,
	})
}

// notePeaks enters the last attempt of a job into the summary, if it is the slowest or the largest so far.
func (t *Tally) notePeaks(j *Job, seconds float64, u jobs.Usage) {
	p := Peak{Input: j.Name, ID: j.ID, Seconds: seconds, Usage: u}
	t.mu.Lock()
	defer t.mu.Unlock()
	if seconds > t.summary.Slowest.Seconds {
		t.summary.Slowest = p
	}
	if u.MaxRSSBytes > t.summary.Largest.MaxRSSBytes {
		t.summary.Largest = p
	}
}
