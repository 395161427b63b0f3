//go:build linux

package oracle

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
)

// oracleTruth compares the results of a run with those of a shell loop in a clean copy of the current inputs.
// It knows none of the rules, only the exceptions that the manual lists.
type oracleTruth struct {
	*scenario
	actual  *oracleTree
	excused map[string]bool // the jobs that are not compared any more
	removed map[string]bool // by working directory and path: the files that the user has removed

	hasReplacedInput bool // an input has changed during a job, which looks like an edit in place
}

func newOracleTruth(s *scenario, actual *oracleTree) *oracleTruth {
	return &oracleTruth{scenario: s, actual: actual, excused: map[string]bool{}, removed: map[string]bool{}}
}

// note records an event that has been played.
func (t *oracleTruth) note(e oracleEvent) {
	name := t.name(e.job)
	verb, role, _ := strings.Cut(e.kind, " ")
	switch {
	case role == "second" && t.is("second", "hidden"): // neither the command nor a flag names it
		t.excused[name] = true
	case e.fault == "append" || e.fault == "replace":
		t.hasReplacedInput = true
	case verb == "delete":
		t.removed[t.actual.dir+t.path(role, name)] = true
	}
}

// dependsOnEarlierRuns reports whether the program edits in place, appends, or skips by itself.
func (t *oracleTruth) dependsOnEarlierRuns() bool {
	return !t.is("inplace", "") || t.is("result", "append", "common") || t.is("skips", "yes")
}

// results returns the files that --out and --return name.
func (t *oracleTruth) results(name string) (paths []string) {
	if !t.is("out", "") {
		paths = append(paths, t.path("out", name))
	}
	if t.is("return", "yes") {
		paths = append(paths, t.path("result", name))
	}
	return paths
}

// isExcused reports whether an exception applies to a job.
func (t *oracleTruth) isExcused(name string) bool {
	hasRun := slices.Contains(strings.Split(t.actual.file("../ctl/ran").content, "\n"), name)
	isRewritten := hasRun && !t.is("backend", "worker") // a worker that shares the disk may have made the edit
	isEdited := func(path string) bool {
		return !isRewritten && strings.HasPrefix(t.actual.file(path).content, name+":v")
	}
	isRemoved := func(path string) bool { return t.removed[t.actual.dir+path] && !t.actual.file(path).exists() }
	if t.is("second", "hidden") && t.is("backend", "copy") { // the host does not get it
		return true
	}
	files := append(t.results(name), t.path("input", name), t.path("second", name))
	return t.excused[name] || slices.ContainsFunc(t.results(name), isEdited) || t.is("key", "yes") && slices.ContainsFunc(files, isRemoved)
}

// isExcusedRun reports whether a run that has succeeded may have wrong results: it has --resume, or has warned of something
// that it cannot know.
func (t *oracleTruth) isExcusedRun(e oracleEvent, stderr string) bool {
	flags := t.flags(e)
	for line := range strings.Lines(stderr) {
		switch {
		case !strings.HasPrefix(line, warningPrefix), strings.Contains(line, warnLeftOnHost), strings.Contains(line, warnReplaces):
		case strings.Contains(line, warnOldVersion) && t.is("key", ""):
			isOfEnvironment := strings.Contains(line, warnVariable) || strings.Contains(line, "the function")
			if slices.Contains(flags, "--update") && (isOfEnvironment || t.hasReplacedInput) {
				return true
			}
		default:
			return true
		}
	}
	return slices.Contains(flags, "--resume")
}

// compare returns the first difference from the loop, or "". The run has succeeded.
func (t *oracleTruth) compare(e oracleEvent, names []string, stdout string) string {
	if t.dependsOnEarlierRuns() {
		return ""
	}
	clean := newOracleTree(t.actual.t)
	clean.lr, clean.function = t.actual.lr, t.actual.function
	clean.write("../ctl/fault", t.faultScript(oracleEvent{}))
	jobstest.Check(clean.t, os.Mkdir(clean.abs(outsideDir), 0o700))
	clean.copyFrom(t.actual, []string{"step", venvPython, ".venv/lib/package"})
	for _, name := range slices.DeleteFunc(slices.Clone(names), t.isExcused) {
		clean.copyFrom(t.actual, []string{t.path("input", name), t.path("second", name)})
		want, ok := clean.execute(*t.scenario, name)
		if !ok {
			return fmt.Sprintf("truth: the loop fails for %s", name)
		}
		if difference := t.compareJob(clean, name, want); difference != "" {
			return difference
		}
		mayBeSkipped := slices.Contains(t.flags(e), "--update")
		got := linesOfJob(stdout, name)
		if t.is("out", "") && got != want && (got != "" || !mayBeSkipped) {
			return fmt.Sprintf("truth: stdout is %q, want %q", got, want)
		}
	}
	return ""
}

// compareJob compares the declared results of a job that has printed stdout in the clean tree.
func (t *oracleTruth) compareJob(clean *oracleTree, name, stdout string) string {
	if out := t.path("out", name); out != "" && !clean.file(out).exists() {
		clean.write(out, stdout)
	}
	for _, path := range t.results(name) {
		got, want := t.actual.file(path), clean.file(path)
		if !got.exists() {
			return fmt.Sprintf("truth: %s is missing", path)
		}
		if got.content != want.content {
			return fmt.Sprintf("truth: %s is %q, want %q", path, harness.Tail(got.content, 200), want.content)
		}
	}
	return ""
}

func linesOfJob(stdout, name string) (lines string) {
	for line := range strings.Lines(stdout) {
		if strings.HasPrefix(line, name+": ") {
			lines += line
		}
	}
	return lines
}
