package e2e

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
)

// The warnings of the rules, by a phrase of each.
const (
	warnOldVersion = "from the old version kept"
	warnVariable   = "$LR"
	warnGrew       = "grew while its job ran"
	warnEdited     = "changed while its job ran"
	warnBackup     = "kept the old"
	warnForeign    = "has changed since its job wrote it"
	warnKilled     = "killed"
	warnNotWritten = "did not write"
)

// An oracleModel predicts what 'workmanager run' does, and does the same in a shell loop. It follows
// the rules for a job's files in the manual, and must not be derived from the engine.
type oracleModel struct {
	scenario
	loop     *oracleTree
	results  map[string][]*oracleAttempt // reusable attempts by scope, oldest first
	last     map[string]*oracleAttempt   // by directory and job
	writers  map[string]oracleWrite      // by absolute path: the last write of a declared result
	changed  map[string]bool             // by absolute path: a success of its job has changed it
	warned   map[string]bool             // the doubts that have been reported
	returned map[string]returnedFile     // by absolute path
	// isUnspecified ends the scenario: the rules allow more than one outcome.
	isUnspecified bool
}

func newOracleModel(s scenario, loop *oracleTree) *oracleModel {
	return &oracleModel{
		scenario: s, loop: loop, results: map[string][]*oracleAttempt{},
		last: map[string]*oracleAttempt{}, writers: map[string]oracleWrite{}, changed: map[string]bool{}, warned: map[string]bool{},
		returned: map[string]returnedFile{},
	}
}

type oracleAttempt struct {
	start      int64 // logical time
	script, lr string
	stdout     string
	owned      []string // the declared results that are the program's
	parts      []string // the files of a returned directory

	before, after map[string]oracleFile // the inputs
	inherited     map[string]oracleFile // named files that an earlier attempt wrote; they may or may not count
	outBefore     oracleFile            // the --out file before the first of consecutive failures

	hasFailed       bool
	isCutOff        bool
	hasChangedInput bool
	hasLeftFiles    bool // on a host
	grew            bool // the job must run once more
	wasOutdated     bool // a run has seen another script or variable since
}

type oracleWrite struct {
	attempt  *oracleAttempt
	isStdout bool
}

// A prediction is the expected outcome of one run.
type prediction struct {
	ran      []string
	stdout   string
	code     int
	warnings map[string]bool // true if required, false if allowed
	// A run that stops early may still deliver the reused results of later jobs.
	isStopped, isCutOff bool
	lateRestores        map[string]*oracleAttempt
	// isRecorded is false if the last attempt is not visible in stdout, so a kill could lose its record.
	isRecorded bool
	// hasLostResult is set if a job runs for a missing result. It may start out of order.
	hasLostResult bool
	wroteOut      bool // the program has itself written an --out file
}

func (p *prediction) warn(phrase string, isRequired bool) {
	p.warnings[phrase] = p.warnings[phrase] || isRequired
}

// scope identifies a job: a key spans directories, and a run does not.
func (m *oracleModel) scope(name string) string {
	if m.is("key", "yes") {
		return name
	}
	return m.loop.abs(name)
}

// declaredResult returns the file that the program writes, if --out or --return names it.
func (m *oracleModel) declaredResult(name string) string {
	if m.is("return", "yes") || m.is("out", "result") {
		return m.path("result", name)
	}
	return ""
}

// inputs returns the files that may count as a job's inputs (rule 1).
func (m *oracleModel) inputs(name string) map[string]oracleFile {
	paths := []string{m.path("input", name)}
	if !m.is("second", "hidden") {
		paths = append(paths, m.path("second", name))
	}
	if m.is("result", "named") && m.declaredResult(name) == "" {
		paths = append(paths, m.path("result", name))
	}
	files := map[string]oracleFile{}
	for _, path := range paths {
		if path != "" {
			files[path] = m.loop.file(path)
		}
	}
	return files
}

// matches reports whether the inputs are as recorded.
func (m *oracleModel) matches(recorded map[string]oracleFile) bool {
	for path, was := range recorded {
		now := m.loop.file(path)
		comparesContent := m.is("key", "yes") || path == "ref"
		if !comparesContent && now.time != was.time {
			return false
		}
		if now.exists() && now.content != was.content {
			return false
		}
	}
	return true
}

// lookUp returns the latest successful attempt with the present inputs, or nil.
func (m *oracleModel) lookUp(name string) *oracleAttempt {
	for _, a := range slices.Backward(m.results[m.scope(name)]) {
		if m.is("backend", "worker") && m.is("var", "read") && a.lr != m.loop.lr { // --env is part of the job
			continue
		}
		if m.matches(a.after) {
			isEarlier := a != m.lastAttempt(name)
			if isEarlier && a.hasChangedInput || !m.matches(a.inherited) {
				m.isUnspecified = true
			}
			if len(m.results[m.scope(name)]) > 1 && m.hasRemovedFile(a) { // a removed file matches several results
				m.isUnspecified = true
			}
			if m.hasFailedWithOtherFiles(name, a) { // the job may be retried, or get its earlier result
				m.isUnspecified = true
			}
			return a
		}
		if m.is("key", "yes") && m.matches(a.before) { // the job's change of its input is undone
			m.isUnspecified = true
		}
	}
	return nil
}

// hasRemovedFile reports whether an input of a no longer exists.
func (m *oracleModel) hasRemovedFile(a *oracleAttempt) bool {
	for path, was := range a.after {
		if was.exists() && !m.loop.file(path).exists() {
			return true
		}
	}
	return false
}

// hasFailedWithOtherFiles reports whether a job has failed since a, with the same input and other further inputs.
func (m *oracleModel) hasFailedWithOtherFiles(name string, a *oracleAttempt) bool {
	last, input := m.lastAttempt(name), m.path("input", name)
	return last.hasFailed && last.start > a.start && last.before[input].content == a.after[input].content
}

// isReusable applies rules 3 and 5 to an attempt with the present inputs.
func (m *oracleModel) isReusable(a *oracleAttempt) bool {
	if a == nil || a.grew {
		return false
	}
	for _, path := range a.parts {
		if !m.loop.file(path).exists() && m.is("key", "") {
			return false
		}
	}
	for _, path := range a.owned {
		exists, writer := m.loop.file(path).exists(), m.writers[m.loop.abs(path)].attempt
		if !exists && m.is("key", "") {
			return false
		}
		if exists && writer != nil && writer.start > a.start {
			return false
		}
	}
	return true
}

// isUpToDate reports whether --update skips a job.
func (m *oracleModel) isUpToDate(name string) bool {
	for _, path := range []string{m.path("out", name), m.declaredResult(name)} {
		if path == "" {
			continue
		}
		result := m.loop.file(path)
		if !result.exists() {
			return false
		}
		for path, input := range m.inputs(name) {
			if input.time > result.time {
				m.isUnspecified = m.isUnspecified || m.changed[m.loop.abs(path)]
				return false
			}
		}
	}
	last := m.lastAttempt(name)
	return !last.hasFailed && !last.grew
}

func (m *oracleModel) lastAttempt(name string) *oracleAttempt {
	return cmp.Or(m.last[m.loop.abs(name)], new(oracleAttempt))
}

// run predicts a run over names, and executes its jobs in the loop.
func (m *oracleModel) run(e oracleEvent, names []string) *prediction {
	p := &prediction{warnings: map[string]bool{}, lateRestores: map[string]*oracleAttempt{}, isRecorded: true}
	if m.is("list", "lines") && m.is("call", "stdin") {
		p.warn("the program gets the line itself", false)
	}
	for job := range m.jobs {
		m.allowEarlyWarnings(p, m.name(job))
	}
	flags := m.flags(e)
	for _, name := range names {
		a := m.lookUp(name)
		updates := slices.Contains(flags, "--update")
		if updates && a != nil && a != m.lastAttempt(name) && m.isUpToDate(name) {
			m.isUnspecified = true // a key may restore another result, or --update may skip the job
		}
		if a != nil && m.is("result", "common") {
			m.isUnspecified = true // rule 5 repeats a job whose result was replaced, but by rule 7 the last job wins
		}
		switch {
		case m.isReusable(a):
			all := m.results[m.scope(name)]
			hasLaterAttempt := a != all[len(all)-1] || a.start < m.lastAttempt(name).start
			isOneOfSeveral := len(all) > 1 && a != m.lastAttempt(name)
			if (hasLaterAttempt || isOneOfSeveral) && len(a.owned) > 0 {
				m.isUnspecified = true // the run cannot know which attempt has written the files here
			}
			m.reuse(p, name, a)
		case p.isStopped:
			p.hasLostResult = p.hasLostResult || a != nil && !a.grew
		case updates && a == nil && m.isUpToDate(name):
			p.stdout += m.report(name, "")
		default:
			p.hasLostResult = p.hasLostResult || a != nil && !a.grew
			if !m.attempt(p, e, name, a) {
				p.code = 3
				p.isStopped = p.isCutOff || slices.Contains(flags, haltFlag)
			}
		}
	}
	if p.isStopped && p.hasLostResult {
		m.isUnspecified = true
	}
	if p.code == 0 && m.is("key", "") {
		for _, name := range names {
			delete(m.results, m.scope(name))
			m.lastAttempt(name).grew = false
		}
	}
	return p
}

// allowEarlyWarnings allows the warnings that a run prints before it knows which jobs run.
func (m *oracleModel) allowEarlyWarnings(p *prediction, name string) {
	for _, a := range m.results[m.scope(name)] {
		hasOtherVariable := m.is("var", "read") && a.lr != m.loop.lr
		if hasOtherVariable || a.script != m.loop.file("step").content {
			a.wasOutdated = true
		}
		if a.wasOutdated {
			p.warn(warnOldVersion, false)
		}
	}
	if m.lastAttempt(name).isCutOff {
		p.warn("may be applied twice", false)
	}
}

// report returns what a run prints for a successful job.
func (m *oracleModel) report(name, stdout string) string {
	if out := m.path("out", name); out != "" {
		return out + "\n"
	}
	return stdout
}

// warnOnce requires a warning when its doubt first arises, and allows it later (rule 9).
func (m *oracleModel) warnOnce(p *prediction, phrase, subject string) {
	p.warn(phrase, !m.warned[phrase+subject] && !p.isStopped)
	m.warned[phrase+subject] = true
}

// reuse delivers the result of an earlier attempt (rules 2 and 5).
func (m *oracleModel) reuse(p *prediction, name string, a *oracleAttempt) {
	script := m.loop.file("step").content
	if a.script != script {
		m.warnOnce(p, warnOldVersion, script)
	}
	if m.is("var", "read") && a.lr != m.loop.lr {
		m.warnOnce(p, warnOldVersion, m.loop.lr)
		m.warnOnce(p, warnVariable, m.loop.lr)
	}
	if a.hasLeftFiles {
		p.warn(warnLeftOnHost, false)
	}
	if !p.isStopped {
		p.stdout += m.report(name, a.stdout)
	}
	out := m.path("out", name)
	now, last := m.loop.file(out), m.writers[m.loop.abs(out)]
	switch {
	case out == "":
	case slices.Contains(a.owned, out):
		if !now.exists() {
			p.warn("has written its file in another run", false)
		}
	case now.exists() && now.content == a.stdout:
		m.writers[m.loop.abs(out)] = oracleWrite{attempt: a, isStdout: true}
	case now.exists() && last.attempt == a:
		m.warnOnce(p, warnForeign, now.content)
	case now.exists() && a.stdout == "" && !last.isStdout: // the file may be the program's
		m.isUnspecified = true
	case p.isStopped:
		p.lateRestores[out] = a
	default:
		m.place(out, a)
	}
}

// place writes an attempt's stdout to its --out file.
func (m *oracleModel) place(out string, a *oracleAttempt) {
	m.loop.write(out, a.stdout)
	m.writers[m.loop.abs(out)] = oracleWrite{attempt: a, isStdout: true}
}

// attempt executes a job in the loop, and reports whether it succeeds. It replaces previous, which may be nil.
func (m *oracleModel) attempt(p *prediction, e oracleEvent, name string, previous *oracleAttempt) bool {
	scope, input, result := m.scope(name), m.path("input", name), m.declaredResult(name)
	m.results[scope] = slices.DeleteFunc(m.results[scope], func(a *oracleAttempt) bool {
		return m.is("key", "") || a == previous && !a.hasChangedInput
	})
	last := m.lastAttempt(name)
	a := &oracleAttempt{
		start: m.loop.clock, script: m.loop.file("step").content, lr: m.loop.lr,
		before: m.inputs(name), outBefore: m.loop.file(m.path("out", name)), hasFailed: true, grew: last.grew,
	}
	if last.hasFailed {
		a.outBefore = last.outBefore
	}
	m.last[m.loop.abs(name)] = a

	oldResult := m.loop.file(result)
	var ok bool
	a.isCutOff = e.cutsOff() && name == m.name(e.job) && m.reachesFault(name, a)
	a.stdout, ok = m.execute(p, e, name, a)
	a.after = m.inputs(name)
	a.hasChangedInput = a.after[input].time != a.before[input].time
	p.ran = append(p.ran, name)
	if m.loop.file(result).time != oldResult.time {
		m.claim(result, a)
	}

	if a.isCutOff {
		p.isCutOff = true
		return false
	}
	p.isRecorded = false
	if m.readsFileFromStdin() && a.hasChangedInput {
		ok = false
	}
	if !ok {
		return false
	}
	if m.is("child", "daemon") { // rule 6
		p.warn(warnKilled, true)
	}
	if !m.settleResults(p, e, name, a) {
		return false
	}
	a.hasFailed = false
	if a.hasLeftFiles { // rule 9
		p.warn(warnLeftOnHost, true)
	}
	m.settleInputs(p, name, a)
	m.results[scope] = append(m.results[scope], a)
	p.stdout += m.report(name, a.stdout)
	p.isRecorded = m.report(name, a.stdout) != ""
	return true
}

// settleInputs applies rules 1 and 3 to the files that a successful job has changed.
func (m *oracleModel) settleInputs(p *prediction, name string, a *oracleAttempt) {
	input := m.path("input", name)
	was, now := a.before[input], a.after[input]
	hasResult := m.declaredResult(name) != "" || !m.is("out", "")
	isLonger := os.SameFile(was.info, now.info) && len(now.content) > len(was.content)
	a.grew = hasResult && isLonger && !a.grew // a second growth is accepted
	isCell := m.is("list", "csv")
	switch {
	case a.grew && isCell && m.changed[m.loop.abs(input)]: // the run may remember that the job writes this file
		m.isUnspecified = true
	case a.grew:
		p.warn(warnGrew, true)
	case isCell: // a further input, unless it grew
		input = ""
	case now.exists() && now.time != was.time && a.stdout != "":
		p.warn(warnEdited, true)
	}

	a.inherited = map[string]oracleFile{}
	for path, now := range a.after {
		switch {
		case path == input:
			continue
		case now.exists() && now.time != a.before[path].time:
			m.changed[m.loop.abs(path)] = true
		case m.changed[m.loop.abs(path)]:
			a.inherited[path] = now
		default:
			continue
		}
		delete(a.before, path)
		delete(a.after, path)
	}
}

// settleResults applies rules 4 and 9 after a program has succeeded, and reports whether its job has.
func (m *oracleModel) settleResults(p *prediction, e oracleEvent, name string, a *oracleAttempt) bool {
	result, out := m.declaredResult(name), m.path("out", name)
	if m.is("return", "yes") {
		a.owned = append(a.owned, result)
		if last := m.writers[m.loop.abs(result)].attempt; last == nil || last != a && last.hasFailed {
			isKnownToKey := m.is("key", "yes") && len(m.results[name]) > 0
			p.warn(warnNotWritten, last == nil && !isKnownToKey)
		} else {
			m.claim(result, a)
		}
	}
	if out == "" {
		return true
	}
	old, last := m.loop.file(out), m.writers[m.loop.abs(out)]
	isSilent := a.stdout == ""
	isProgramFile := last.attempt == a || last.attempt != nil && !last.isStdout && !last.attempt.hasFailed
	keepsFile := false
	switch {
	case !old.exists():
	case m.is("backend", "worker") && (last.isStdout || old.time != a.outBefore.time):
		// An empty output keeps the file, keeps a copy or replaces it, depending on whether the job's key has changed.
		m.isUnspecified = m.isUnspecified || isSilent && old.content != ""
	case isProgramFile && !isSilent:
		return false
	case isProgramFile:
		keepsFile = true
	case old.time != a.outBefore.time && isSilent: // a failed attempt may have written it
		keepsFile = true
	case old.time != a.outBefore.time:
		if old.content != a.stdout {
			m.backUp(p, out)
		}
	case last.isStdout || !isSilent:
	case m.is("out", "result") && (m.is("result", "named") || p.wroteOut): // the program seems to write such files
		keepsFile = true
		p.warn(warnNotWritten, true)
	case !m.is("call", "stdin"):
		m.backUp(p, out)
	}
	if last.attempt == nil && old.exists() && isSilent { // the run may guess that the file is the program's
		isUnordered := p.hasLostResult || slices.Contains(m.flags(e), "-j3") // p.wroteOut depends on the order
		isKnownToKey := m.is("key", "yes") && len(m.results[name]) > 0
		m.isUnspecified = m.isUnspecified || isUnordered && out == result || isKnownToKey
	}
	if keepsFile {
		a.owned = append(a.owned, out)
		p.wroteOut = true
		m.claim(out, a)
	} else {
		m.place(out, a)
	}
	return true
}

// claim records a file as the program's result of an attempt.
func (m *oracleModel) claim(path string, a *oracleAttempt) {
	m.writers[m.loop.abs(path)] = oracleWrite{attempt: a}
}

func (m *oracleModel) backUp(p *prediction, out string) {
	n := 1
	for m.loop.file(fmt.Sprintf("%s.~%d~", out, n)).exists() {
		n++
	}
	m.loop.write(fmt.Sprintf("%s.~%d~", out, n), m.loop.file(out).content)
	p.warn(warnBackup, true)
}

// acceptsStdout reports whether stdout is as predicted. The names of --out files have no order.
func (p *prediction) acceptsStdout(stdout string, isOrdered bool) bool {
	if len(stdout) != len(p.stdout) && !p.isStopped {
		return false
	}
	if isOrdered {
		return strings.HasPrefix(stdout, p.stdout)
	}
	return mentionsAllJobs(stdout, p.stdout)
}

// checkWarnings returns how the warnings in stderr differ from the prediction, or "".
func (p *prediction) checkWarnings(stderr string) string {
	var warnings string
	for line := range strings.Lines(stderr) {
		if !strings.HasPrefix(line, "workmanager: warning: ") {
			continue
		}
		warnings += line
		isExpected := func(phrase string) bool { return strings.Contains(line, phrase) }
		if !slices.ContainsFunc(slices.Collect(maps.Keys(p.warnings)), isExpected) {
			return "unexpected warning: " + line
		}
	}
	for _, phrase := range slices.Sorted(maps.Keys(p.warnings)) {
		if p.warnings[phrase] && !strings.Contains(warnings, phrase) {
			return fmt.Sprintf("missing warning %q: not in stderr", phrase)
		}
	}
	return ""
}
