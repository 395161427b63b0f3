//go:build linux

package oracle

import (
	"maps"
	"os"
	"slices"
	"strings"

	"workmanager/jobs/jobstest"
)

// This file is the oracle's model of --update (rule 10).

// A resultRecord tells which attempt has last written a result, in any run of the directory.
type resultRecord struct {
	oracleWrite
	time int64 // of the file as the attempt left it

	// killed is a later or the same attempt whose end is unknown. It may have written any file but the one it found.
	killed    *oracleAttempt
	timeFound int64
}

// resultsOfTry has the times of a job's results after an attempt.
type resultsOfTry struct {
	attempt *oracleAttempt
	times   map[string]int64
}

// declaredResults returns the files that --out and --return name.
func (m *oracleModel) declaredResults(name string) []string {
	paths := []string{m.path("out", name), m.declaredResult(name)}
	return slices.Compact(slices.DeleteFunc(paths, func(path string) bool { return path == "" }))
}

// statResults returns the time of each declared result.
func (m *oracleModel) statResults(name string) map[string]int64 {
	times := map[string]int64{}
	for _, path := range m.declaredResults(name) {
		times[path] = m.loop.file(path).time
	}
	return times
}

// recordResults records how an attempt has left the results, given their times before it.
func (m *oracleModel) recordResults(name string, a *oracleAttempt, before map[string]int64) {
	m.tries[m.loop.abs(name)] = resultsOfTry{a, m.statResults(name)}
	for path, time := range m.statResults(name) {
		r := m.records[m.loop.abs(path)]
		if r.attempt != a && time != before[path] {
			r = resultRecord{oracleWrite: oracleWrite{attempt: a}, time: time}
		}
		if a.wasKilled {
			r.killed, r.timeFound = a, before[path]
		}
		m.records[m.loop.abs(path)] = r
	}
}

// isDoubtful reports whether a killed attempt or someone else may have written a result.
func (m *oracleModel) isDoubtful(path string) bool {
	r, now := m.records[m.loop.abs(path)], m.loop.file(path)
	return r.killed != nil && now.exists() && now.time != r.timeFound
}

// bindingAttempt returns the attempt that has left a result as it is, or may have. It is nil if there is none.
func (m *oracleModel) bindingAttempt(path string) *oracleAttempt {
	switch r := m.records[m.loop.abs(path)]; {
	case m.isDoubtful(path):
		return r.killed
	case r.time == m.loop.file(path).time:
		return r.attempt
	}
	return nil
}

// An acceptance has the command and the inputs with which --update has accepted a result that the user changed.
type acceptance struct {
	attempt *oracleAttempt
	time    int64 // of the result
}

// updateRecord is bindingAttempt, or else the acceptance of a result as it is.
func (m *oracleModel) updateRecord(path string) *oracleAttempt {
	if a := m.bindingAttempt(path); a != nil {
		return a
	}
	if accepted := m.accepted[m.loop.abs(path)]; accepted.time == m.loop.file(path).time {
		return accepted.attempt
	}
	return nil
}

// acceptByAge records the results of a skipped job again, if the user has changed them.
func (m *oracleModel) acceptByAge(p *prediction, name string) {
	for _, path := range m.declaredResults(name) {
		former := m.records[m.loop.abs(path)].attempt
		if former == nil || m.updateRecord(path) != nil {
			continue
		}
		m.isUnspecified = m.isUnspecified || p.isStopped // the run may not reach the job
		m.warnOfAcceptedChange(p, name, path)
		a := &oracleAttempt{variables: m.variables, option: m.option, cell: m.cell(name), script: m.commandFiles(), after: m.inputs(name)}
		a.hasChangedWatched = former.hasChangedWatched
		maps.DeleteFunc(a.after, func(input string, f oracleFile) bool {
			_, wasInput := former.after[input]
			return f.exists() && !wasInput && m.changed[m.loop.abs(input)]
		})
		m.accepted[m.loop.abs(path)] = acceptance{a, m.loop.file(path).time}
	}
}

// warnOfAcceptedChange requires a warning if a result is accepted with other inputs than it was written or last accepted with.
func (m *oracleModel) warnOfAcceptedChange(p *prediction, name, path string) {
	record, accepted := m.records[m.loop.abs(path)], m.accepted[m.loop.abs(path)]
	former := record.attempt
	if accepted.time > record.time {
		former = accepted.attempt
	}
	if !former.hasFailed && (former.hasMissedInput || !m.hasSameInputs(name, former, m.inputs(name))) {
		p.warn(warnAccepted, true)
	}
}

// isRecordedStdout reports whether a result is the unchanged stdout of an attempt.
func (m *oracleModel) isRecordedStdout(path string) bool {
	r := m.records[m.loop.abs(path)]
	return r.isStdout && r.attempt == m.bindingAttempt(path)
}

// recordedSuccess returns the write of a result that is as a success of the job has left it, in any run.
func (m *oracleModel) recordedSuccess(name, path string) oracleWrite {
	a := m.bindingAttempt(path)
	if a == nil || a.hasFailed || !strings.HasSuffix(a.job, " "+m.prefix+name+m.cell(name)) {
		return oracleWrite{}
	}
	return m.records[m.loop.abs(path)].oracleWrite
}

// consultRecords tells a new attempt what the records of all commands show about its results.
func (m *oracleModel) consultRecords(name string, a *oracleAttempt) {
	for _, path := range m.declaredResults(name) {
		writer := m.bindingAttempt(path)
		if writer != nil && writer.hasMissedInput && !a.grew {
			a.grew = true
			last := m.tries[m.loop.abs(name)].attempt
			isForgotten := last.hasFailed && !last.grew // a run without --update has begun the job since
			m.isUnspecified = m.isUnspecified || isForgotten
		}
		if m.isRecordedStdout(path) {
			m.noteWrite(name, path, m.records[m.loop.abs(path)].oracleWrite)
			a.outBefore = m.loop.file(path)
		}
	}
}

// isUpToDate reports whether --update skips a job.
func (m *oracleModel) isUpToDate(name string) bool {
	isUpToDate := true
	for _, path := range m.declaredResults(name) {
		result, a := m.loop.file(path), m.updateRecord(path)
		switch {
		case !result.exists(), m.isCutShort(path):
			return false
		case a != nil && (a.hasFailed || a.hasMissedInput || !m.hasSameInputs(name, a, m.inputs(name))):
			return false
		case a != nil && (m.isOfOldCommand(a) || m.hasLeftResult(a)):
			return false
		case m.mayBeInput(name, path):
			return false
		case a == nil:
			isUpToDate = isUpToDate && m.isNewerThanInputs(name, result)
		}
	}
	last := m.tries[m.loop.abs(name)]
	isSameJob := last.attempt != nil && last.attempt.cell == m.cell(name)
	hasFailed := isSameJob && last.attempt.hasFailed && maps.Equal(last.times, m.statResults(name))
	if m.is("backend", "worker") || m.hasLostLink(name, last.attempt) { // only the job's own run knows of such a failure
		hasFailed = m.lastAttempt(name).hasFailed
	}
	return isUpToDate && !hasFailed
}

// hasLostLink reports whether a job's input is a link that was deleted after an attempt, which may be nil. A link counts
// by its target, so the record of that attempt is then for another line.
func (m *oracleModel) hasLostLink(name string, a *oracleAttempt) bool {
	input := m.path("input", name)
	return m.is("input", "link") && a != nil && a.before[input].exists() && !m.loop.file(input).exists()
}

// mayBeInput reports whether the command names a file that only a wildcard declares as a result, and no record shows that the
// job writes it (rule 1).
func (m *oracleModel) mayBeInput(name, path string) bool {
	if !m.is("glob", "yes") || !m.is("result", "named") || path != m.declaredResult(name) {
		return false
	}
	writer := m.records[m.loop.abs(path)].attempt
	if writer == nil || writer.cell != m.cell(name) {
		return true
	}
	return writer.option != m.option && writer != m.tries[m.loop.abs(name)].attempt
}

func (m *oracleModel) isNewerThanInputs(name string, result oracleFile) bool {
	for path, input := range m.inputs(name) {
		if input.time > result.time {
			m.isUnspecified = m.isUnspecified || m.changed[m.loop.abs(path)] || path == "."
			return false
		}
	}
	return true
}

// hasSameInputs reports whether a job has the cell, the inputs and their times as after an attempt, or as when its output was restored.
func (m *oracleModel) hasSameInputs(name string, a *oracleAttempt, inputs map[string]oracleFile) bool {
	if a.cell != m.cell(name) {
		return false
	}
	for path, was := range a.after {
		if restored, ok := a.restoredWith[m.loop.abs(path)]; ok {
			was = restored
		}
		if was.time != inputs[path].time {
			return false
		}
	}
	return true
}

// hasChangedCommand reports whether a result of a job is recorded for another version of the command.
func (m *oracleModel) hasChangedCommand(name string) bool {
	return slices.ContainsFunc(m.declaredResults(name), func(path string) bool {
		a := m.updateRecord(path)
		return a != nil && (a.script != m.commandFiles() || a.option != m.option || m.hasOtherVariables(a))
	})
}

// allowUpdateWarnings allows the warnings about a job that a stopped run may not reach.
func (m *oracleModel) allowUpdateWarnings(p *prediction, name string) {
	if p.isStopped && m.hasChangedCommand(name) {
		p.warn(warnOldVersion, false)
	}
}

// warnOfChangedCommand applies rule 2 to a job that --update skips.
func (m *oracleModel) warnOfChangedCommand(p *prediction, name string) {
	if m.hasChangedCommand(name) {
		p.warn(warnOldVersion, true)
	}
}

// setAsideDoubtfulResults keeps a result under another name if it has changed since a killed attempt began.
func (m *oracleModel) setAsideDoubtfulResults(p *prediction, name string) {
	for _, path := range m.declaredResults(name) {
		if m.isDoubtful(path) {
			m.backUp(p, path)
			jobstest.Check(m.loop.t, os.Remove(m.loop.abs(path)))
		}
	}
}
