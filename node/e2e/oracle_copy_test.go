package e2e

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// This file is the oracle's model of a job on a host.

const warnLeftOnHost = "left files"

// execute runs a job in the loop, as its backend and the fault of its link demand.
func (m *oracleModel) execute(p *prediction, e oracleEvent, name string, a *oracleAttempt) (stdout string, ok bool) {
	if e.losesLink() && name == m.name(e.job) && m.reachesFault(name, a) {
		p.ran = append(p.ran, name)
		// Other jobs may overtake the lost one, and the last to return a common file wins.
		m.isUnspecified = m.isUnspecified || m.is("result", "common")
		if m.is("backend", "shared-fs") { // the writes of the lost attempt stay
			m.loop.execute(m.scenario, name, "RELAY="+lostInLoop)
			m.isUnspecified = m.isUnspecified || !m.matches(a.before)
		}
	}
	if m.is("backend", "copy") {
		return m.executeOnCopy(p, name, a)
	}
	return m.loop.execute(m.scenario, name)
}

func (m *oracleModel) reachesFault(name string, a *oracleAttempt) bool {
	input := m.path("input", name)
	return input == "" || a.before[input].exists()
}

// executeOnCopy runs a job in a directory that has only its inputs (rule 1), and returns its declared results.
func (m *oracleModel) executeOnCopy(p *prediction, name string, a *oracleAttempt) (stdout string, ok bool) {
	host := &oracleTree{t: m.loop.t, root: m.loop.abs("../ctl/private"), dir: "1", lr: m.loop.lr, env: []string{"CTL=" + m.loop.abs("../ctl")}}
	defer os.RemoveAll(host.root)
	host.write("step", m.loop.file("step").content)
	host.must(os.Chmod(host.abs("step"), 0o700))
	for path, f := range a.before {
		if f.exists() {
			host.write(path, f.content)
		}
	}
	sentAt := host.clock
	stdout, ok = host.execute(m.scenario, name)

	returned, isIncomplete := map[string]string{}, false
	for _, path := range host.paths() {
		path = strings.TrimPrefix(path, "../1/")
		switch f := host.file(path); {
		case f.time <= sentAt:
		case m.isReturned(name, path):
			returned[path] = f.content
		default:
			isIncomplete = true
		}
	}
	if m.is("inplace", "remove") && ok {
		isIncomplete = isIncomplete || len(returned) == 0
	}
	if isIncomplete || m.is("inplace", "remove") {
		p.warn(warnLeftOnHost, false) // required only after a success
	}
	hasOutput := stdout != "" || len(returned) > 0
	switch {
	case a.isCutOff:
	case !ok:
		m.placeFailed(name, returned)
	case isIncomplete && !hasOutput:
		if m.is("child", "daemon") { // the program itself has succeeded
			p.warn(warnKilled, false)
		}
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
		if isCommon && old.exists() && old.content != files[path] && last != (returnedFile{name, old.time}) {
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
		m.loop.must(err)
		stem, hasSuffix := strings.CutSuffix(rel, suffix)
		_, isReturnedAgain := again[stem]
		if r.job == name && filepath.IsLocal(rel) && hasSuffix && !isReturnedAgain && m.loop.file(rel).time == r.time {
			m.loop.must(os.Remove(path))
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
func (m *oracleModel) receive(job, path, content string) {
	m.loop.write(path+".new", content)
	m.loop.must(os.Rename(m.loop.abs(path+".new"), m.loop.abs(path)))
	m.returned[m.loop.abs(path)] = returnedFile{job, m.loop.clock}
}
