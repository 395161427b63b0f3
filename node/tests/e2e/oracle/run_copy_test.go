//go:build linux

package oracle

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"workmanager/jobs/jobstest"
)

// This file is the oracle's model of a job on a host.

const (
	warnLeftOnHost = "left files"
	warnNotPassed  = "is not passed"
	warnNotSent    = "is not sent"
	warnVenv       = "virtual environment"
)

// describeVariables describes what the programs of a run get of $LR.
func (m *oracleModel) describeVariables(e oracleEvent) string {
	switch {
	case m.omitsVariable(e):
		return "without " + m.loop.lr
	case m.is("var", "read"):
		return m.loop.lr
	}
	return ""
}

// hasOtherVariables reports whether an attempt has had neither our $LR nor what the present run's programs get.
func (m *oracleModel) hasOtherVariables(a *oracleAttempt) bool {
	return a.variables != m.variables && a.variables != m.loop.lr
}

// omitsFile reports whether only a script names the second file, so that the host does not get it.
func (m *oracleModel) omitsFile() bool {
	return m.is("backend", "copy") && m.is("second", "ref") && m.is("call", "shell", "logged")
}

// warnOfHost applies rule 11. The warnings are required if a job runs.
func (m *oracleModel) warnOfHost(p *prediction, e oracleEvent) {
	if m.omitsVariable(e) {
		p.warn(warnNotPassed, len(p.ran) > 0)
	}
	if m.omitsFile() {
		p.warn(warnNotSent, len(p.ran) > 0)
	}
	if m.is("venv", "yes") && m.is("backend", "copy") {
		p.warn(warnVenv, len(p.ran) > 0)
	}
}

// execute runs a job in the loop, as its backend and the fault of its link demand.
func (m *oracleModel) execute(p *prediction, e oracleEvent, name string, a *oracleAttempt) (stdout string, ok bool) {
	var env []string
	if m.omitsVariable(e) && m.is("environment", "other") {
		env = []string{hostVariable}
	}
	if e.losesLink() && name == m.name(e.job) && m.reachesFault(name, a) {
		p.ran = append(p.ran, name)
		if m.is("backend", "shared-fs") { // the writes of the lost attempt stay
			m.loop.execute(m.scenario, name, append(env, "RELAY="+lostInLoop)...)
			m.isUnspecified = m.isUnspecified || !m.matches(a.before)
		}
	}
	if m.is("backend", "copy") {
		return m.executeOnCopy(p, name, a, env)
	}
	return m.loop.execute(m.scenario, name, env...)
}

func (m *oracleModel) reachesFault(name string, a *oracleAttempt) bool {
	input := m.path("input", name)
	return input == "" || a.before[input].exists()
}

// executeOnCopy runs a job in a directory that has only its inputs (rule 1), and returns its declared results.
func (m *oracleModel) executeOnCopy(p *prediction, name string, a *oracleAttempt, env []string) (stdout string, ok bool) {
	host := &oracleTree{t: m.loop.t, root: m.loop.abs("../ctl/private"), dir: "1", lr: m.loop.lr, env: []string{"CTL=" + m.loop.abs("../ctl"), "LOOP=1"}}
	defer os.RemoveAll(host.root)
	sent := slices.AppendSeq([]string{"step", venvPython}, maps.Keys(a.before))
	if m.is("second", "ref", "dot") && !m.omitsFile() {
		sent = append(sent, m.path("second", name))
	}
	host.copyFrom(m.loop, sent)
	sentAt := host.clock
	stdout, ok = host.execute(m.scenario, name, env...)

	returned, isIncomplete, isNamedAfterInput := map[string]string{}, false, false
	for _, path := range host.paths() {
		path = strings.TrimPrefix(path, "../1/")
		switch f := host.file(path); {
		case f.time <= sentAt:
		case m.isReturned(name, path):
			returned[path] = f.content
		default:
			isIncomplete = true
			isNamedAfterInput = isNamedAfterInput || path != "all.res"
		}
	}
	if m.is("inplace", "remove") && ok && len(returned) == 0 {
		isIncomplete, isNamedAfterInput = true, true
	}
	if isIncomplete || m.is("inplace", "remove") {
		p.warn(warnLeftOnHost, false) // required only after a success
	}
	declaresResults := !m.is("out", "") || !m.is("return", "")
	switch {
	case a.isCutOff:
	case !ok:
		m.placeFailed(name, returned)
	case isIncomplete && !declaresResults && (stdout == "" || isNamedAfterInput), m.hasCollided(p):
		return stdout, false
	default:
		a.hasLeftFiles = isIncomplete
		if m.is("result", "parts") {
			a.parts = slices.DeleteFunc(slices.Collect(maps.Keys(returned)), func(path string) bool { return path == m.path("out", name) })
		}
		m.placeReturned(p, name, returned)
	}
	return stdout, ok
}

// hasLeftResult reports whether an attempt has left a file on the host that --return has declared since.
func (m *oracleModel) hasLeftResult(a *oracleAttempt) bool {
	return a.hasLeftFiles && !a.hadReturn && m.is("return", "yes")
}

// isReturned reports whether --return or --out matches a file of a job.
func (m *oracleModel) isReturned(name, path string) bool {
	pattern := m.returnPattern(name)
	return path == pattern || filepath.Dir(path) == pattern || path == m.path("out", name)
}

// A returnedFile is the last version of a file that came from a host.
type returnedFile struct {
	job  string
	time int64
}

// placeReturned applies rule 7 to the files of a successful attempt.
func (m *oracleModel) placeReturned(p *prediction, name string, files map[string]string) {
	m.removeReturned(name, "", files)
	for _, path := range slices.Sorted(maps.Keys(files)) {
		old, last := m.loop.file(path), m.returned[m.loop.abs(path)]
		// As the manual says, a file named after its job is replaced, even if the program would have appended to it.
		isCommon := m.is("result", "common") && path == m.path("result", name)
		isOfSibling := strings.HasPrefix(last.job, m.runID()) && last.job != m.jobID(name) && last.time == old.time
		if !isCommon && isOfSibling && old.content != files[path] { // with another spelling or cell
			m.isUnspecified = true // the run may still know that job
		}
		if isCommon && old.exists() && old.content != files[path] && last != (returnedFile{m.jobID(name), old.time}) {
			m.backUp(p, path)
		}
		m.receive(name, path, files[path])
	}
}

// removeReturned removes the unchanged files with a suffix that a job has returned, unless again has
// them without the suffix.
func (m *oracleModel) removeReturned(name, suffix string, again map[string]string) {
	for path, r := range m.returned {
		rel, err := filepath.Rel(m.loop.abs("."), path)
		jobstest.Check(m.loop.t, err)
		stem, hasSuffix := strings.CutSuffix(rel, suffix)
		_, isReturnedAgain := again[stem]
		if r.job == m.jobID(name) && filepath.IsLocal(rel) && hasSuffix && !isReturnedAgain && m.loop.file(rel).time == r.time {
			jobstest.Check(m.loop.t, os.Remove(path))
		}
	}
}

// placeFailed gives the --return files of a failed attempt the suffix .failed.
func (m *oracleModel) placeFailed(name string, files map[string]string) {
	if len(files) > 0 {
		m.removeReturned(name, ".failed", files)
	}
	for path, content := range files {
		if m.returnPattern(name) != "" && path != m.path("out", name) {
			m.receive(name, path+".failed", content)
		}
	}
}

// receive replaces a file with a new one, so a returned input has not grown in place (rule 3).
func (m *oracleModel) receive(name, path, content string) {
	m.loop.write(path+".new", content)
	jobstest.Check(m.loop.t, os.Rename(m.loop.abs(path+".new"), m.loop.abs(path)))
	m.returned[m.loop.abs(path)] = returnedFile{m.jobID(name), m.loop.clock}
}
