//go:build linux

package oracle

import (
	"slices"
	"strings"
)

// This file is the oracle's model of outdated results: which a resume refuses, and which --update makes again.

// refusalHint ends the error of a refused resume.
const refusalHint = "--fresh starts over, and --resume keeps the earlier results"

// afterRefusal returns a refused run with one of the flags that decide.
func (e oracleEvent) afterRefusal() oracleEvent {
	e.flags = append(slices.Clone(e.flags), []string{"--resume", "--fresh"}[(e.n+e.job)%2])
	e.days = 0
	return e
}

// isRefused reports whether a run would reuse an outdated result without being told to.
func (m *oracleModel) isRefused(e oracleEvent, names []string) bool {
	if m.updates || m.is("key", "yes") || slices.Contains(m.flags(e), "--resume") {
		return false
	}
	return slices.ContainsFunc(names, func(name string) bool {
		a := m.lookUp(name)
		if !m.isReusable(name, a) {
			return false
		}
		hasOtherValue := m.is("var", "read") && a.lr != m.loop.lr
		isOldLine := a.isOld && m.is("input", "word") && !a.hasChangedWatched
		return a.script != m.commandFiles() || hasOtherValue || m.hasOtherVariables(a) || isOldLine
	})
}

// passDays makes the results old that a run has kept when it ended with failures.
func (m *oracleModel) passDays(days int) {
	m.days += days
	for _, attempts := range m.results {
		for _, a := range attempts {
			a.isOld = a.hasSeenFailure
		}
	}
}

// noteFailedRun is called when the present run has ended with failures.
func (m *oracleModel) noteFailedRun() {
	for scope, attempts := range m.results {
		for _, a := range attempts {
			a.hasSeenFailure = a.hasSeenFailure || strings.HasPrefix(scope, m.runID())
		}
	}
}

// isOfOldCommand reports whether --update runs the job of an attempt again, since the command or one of its files has
// changed. A function, like a variable, only causes a warning, and so does an edit in place.
func (m *oracleModel) isOfOldCommand(a *oracleAttempt) bool {
	files := func(script string) string {
		text, _, _ := strings.Cut(script, "BASH_FUNC_")
		return text
	}
	hasChanged := files(a.script) != files(m.commandFiles()) || a.option != m.option
	return hasChanged && !a.hasChangedWatched
}

// hasCollided reports whether an attempt has written the result that all jobs share, after another job of the run.
func (m *oracleModel) hasCollided(p *prediction) bool {
	return m.is("result", "common") && m.is("return", "yes") && p.hasCommonResult
}
