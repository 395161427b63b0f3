//go:build linux

package oracle

import (
	"maps"
	"slices"
	"strings"
)

// This file is the oracle's model of computed names and lasting doubts (rules 12 and 13).

const (
	warnComputed = "computes the name"
	warnInDoubt  = "in doubt"
	warnNoMatch  = "matches no file for any job"
)

// A storedDoubt is what makes the results of a successful attempt doubtful.
type storedDoubt struct {
	isReplaced   bool             // an input changed while the job ran
	isOther      bool             // the job did not write a result, or isIncomplete is set
	isIncomplete bool             // the job left files on a host
	times        map[string]int64 // by absolute path: the results in doubt; empty if stdout is the only one
}

// A doubtTally has what the jobs of a run contribute to its warnings about replaced inputs.
type doubtTally struct {
	kept, changed int             // the jobs that have left their inputs alone, and the others
	warnings      map[string]bool // see prediction; they apply unless the command edits in place
}

// doubtResults records the present state of results in doubt.
func (m *oracleModel) doubtResults(a *oracleAttempt, paths ...string) {
	if a.doubt.times == nil {
		a.doubt.times = map[string]int64{}
	}
	for _, path := range paths {
		a.doubt.times[m.loop.abs(path)] = m.loop.file(path).time
	}
}

// warnOfUnwritten requires the warning that an attempt has not written a result, and stores the doubt.
func (m *oracleModel) warnOfUnwritten(p *prediction, a *oracleAttempt, path string) {
	p.warn(warnNotWritten, true)
	a.doubt.isOther = true
	m.doubtResults(a, path)
}

// warnOfGrownStdin requires the warning about a file that grew while it was stdin. The attempt counts for the old content, with a doubt.
func (m *oracleModel) warnOfGrownStdin(p *prediction, name string, a *oracleAttempt) {
	p.warn(warnGrew, true)
	input := m.path("input", name)
	a.after[input] = a.before[input]
	a.hasChangedInput = false
	a.doubt.isReplaced = true
	m.doubtResults(a, m.declaredResults(name)...)
}

// judgeReplacedInputs stores a doubt if the input or the match of --needs has changed during a successful attempt.
func (m *oracleModel) judgeReplacedInputs(p *prediction, name string, a *oracleAttempt) {
	watched := []string{m.path("input", name)}
	if m.is("second", "needs") {
		watched = append(watched, m.path("second", name))
	}
	hasResult := len(m.declaredResults(name)) > 0 || a.stdout != ""
	for i, path := range watched {
		was, now := a.before[path], a.after[path]
		if !was.exists() || was.time == now.time {
			continue
		}
		a.hasChangedWatched = true
		m.editors[a.job] = true
		m.hasReplacedNeeds = m.hasReplacedNeeds || i > 0
		runsAgain := a.grew && i == 0
		if now.exists() && hasResult && !runsAgain {
			a.doubt.isReplaced = true
			m.doubtResults(a, m.declaredResults(name)...)
			p.doubts.warnings[warnEdited] = true
		}
	}
	p.doubts.count(a)
}

func (t *doubtTally) count(a *oracleAttempt) {
	if a.hasChangedWatched {
		t.changed++
	} else {
		t.kept++
	}
}

// repeatDoubt expects the line about a result that a run reuses or skips.
func (m *oracleModel) repeatDoubt(p *prediction, name string, a *oracleAttempt) {
	isUnchanged := func(path string) bool {
		time, isDoubted := a.doubt.times[m.loop.abs(path)]
		return isDoubted && time == m.loop.file(path).time && m.loop.file(path).exists()
	}
	stands := len(m.declaredResults(name)) == 0 || slices.ContainsFunc(m.declaredResults(name), isUnchanged)
	out := m.loop.file(m.path("out", name))
	mayBeRestored := !m.is("out", "") && (!out.exists() || out.content == a.stdout || p.isStopped)
	if !stands && !mayBeRestored {
		return
	}
	if a.doubt.isOther {
		p.warn(warnInDoubt, stands && !p.isStopped)
	}
	if a.doubt.isReplaced {
		p.doubts.warnings[warnInDoubt] = p.doubts.warnings[warnInDoubt] || stands
	}
}

// acceptResults ends the doubts about the reused results that the user has changed.
func (m *oracleModel) acceptResults(name string, a *oracleAttempt) {
	for _, path := range m.declaredResults(name) {
		if now := m.loop.file(path); now.exists() && now.time != a.doubt.times[m.loop.abs(path)] && now.content != a.stdout {
			delete(a.doubt.times, m.loop.abs(path))
		}
	}
}

// repeatRecordedDoubts is repeatDoubt for a job that --update skips.
func (m *oracleModel) repeatRecordedDoubts(p *prediction, name string) {
	if last := m.tries[m.loop.abs(name)].attempt; last != nil && !last.hasFailed && last.cell == m.cell(name) {
		m.repeatDoubt(p, name, last)
	}
	for _, path := range m.declaredResults(name) {
		if a := m.bindingAttempt(path); a != nil {
			m.repeatDoubt(p, name, a)
		}
	}
}

// isRejected reports whether the user has removed a result in doubt, which runs its job.
func (m *oracleModel) isRejected(name string, a *oracleAttempt) bool {
	isRemoved := func(path string) bool {
		_, isDoubted := a.doubt.times[m.loop.abs(path)]
		return isDoubted && !m.loop.file(path).exists()
	}
	if !slices.ContainsFunc(m.declaredResults(name), isRemoved) {
		isMissing := func(path string) bool { return !m.loop.file(path).exists() }
		m.isUnspecified = m.isUnspecified || m.mayHaveUnwritten && m.is("key", "yes") && slices.ContainsFunc(a.owned, isMissing)
		return false
	}
	if a.doubt.isOther || m.is("inplace", "") || len(m.editors) < 2 {
		return true
	}
	recorded := slices.DeleteFunc(slices.Collect(maps.Keys(m.tries)), func(path string) bool {
		last := m.tries[path].attempt
		return !strings.HasPrefix(path, m.loop.abs(".")) || last.hasFailed || last.option != m.option
	})
	return len(recorded) < 2
}

// warnAtEnd adds the warnings that depend on all jobs of a run.
func (m *oracleModel) warnAtEnd(p *prediction, e oracleEvent, names []string) {
	editsInPlace := p.doubts.changed >= 2 && p.doubts.kept == 0 && !p.isStopped
	mayEditInPlace := len(m.editors) >= 2 && p.doubts.kept == 0
	for phrase, isRequired := range p.doubts.warnings {
		if !editsInPlace {
			p.warn(phrase, isRequired && !mayEditInPlace && !p.isStopped)
		}
	}
	if _, isAllowed := p.warnings[warnNotWritten]; isAllowed {
		m.mayHaveUnwritten = true
	}
	if m.mayHaveUnwritten || m.is("skips", "yes") { // an attempt that leaves a file alone inherits its doubt
		p.warn(warnInDoubt, false)
	}
	if m.is("second", "computed") && (p.hasReused || p.isStopped || m.usesHost(e)) {
		p.warn(warnComputed, m.usesHost(e) || !p.isStopped)
	}
	hasSecond := func(name string) bool { return m.loop.file(m.path("second", name)).exists() }
	if m.is("second", "needs") && !slices.ContainsFunc(names, hasSecond) {
		p.warn(warnNoMatch, !p.isStopped)
	}
	if m.hasReplacedNeeds && strings.HasPrefix(e.fault, "kill") { // the next run takes the file's state as the baseline
		m.isUnspecified = true
	}
}

// retry executes a job again after a failure, if the run has --retries=1 (rule 14).
func (m *oracleModel) retry(p *prediction, e oracleEvent, name string, a *oracleAttempt, before oracleFile) (stdout string, ok bool) {
	result := m.declaredResult(name)
	left := m.loop.file(result)
	p.ran = append(p.ran, name)
	stdout, ok = m.execute(p, e, name, a)
	a.keepsFailedFile = left.time != before.time && left.time == m.loop.file(result).time
	return stdout, ok
}
