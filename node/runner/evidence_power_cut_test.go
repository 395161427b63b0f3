package runner_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	. "workmanager/node/runner"
	"workmanager/node/runner/journal"
)

// writesTwice is a script that creates an empty file below "cut" just before it writes its result below "res". A swap of
// these directories then leaves what a power cut does: an empty result with the ctime of its creation. The job c fails until
// "ok" exists.
const writesTwice = `test {} != c || test -e ok || exit 1; d={}; mkdir -p cut/$d res/$d; : >cut/$d/x; cat {} >res/$d/x; printf %s $d >>$d.log`

// replaceDir renames the directory with to name, which leaves the ctimes of its files as they are.
func replaceDir(t *testing.T, name, with string) {
	t.Helper()
	jobstest.Check(t, os.RemoveAll(name))
	jobstest.Check(t, os.Rename(with, name))
}

// awaitFileTime waits until the ctime of a new file is later than the call.
func awaitFileTime(t *testing.T) {
	t.Helper()
	now := time.Now().UnixNano()
	jobstest.Eventually(t, "the file system's clock advances", func() bool {
		writeFile(t, "clock", "tick")
		return journal.Stat("clock").Ctime > now
	})
}

// reusingRuns has the ways in which a run reuses the results of writesTwice.
var reusingRuns = map[string]Config{
	"resume":     {Return: []string{"res/{}/x"}},
	"resume-out": {Out: "res/{}/x"},
	"key":        {Return: []string{"res/{}/x"}, Key: "k"},
	"update":     {Return: []string{"res/{}/x"}, Update: true},
	"update-out": {Out: "res/{}/x", Update: true},
}

// withReusingRuns calls test for each of reusingRuns. The function run executes writesTwice. For a resume, its first call
// fails the job c.
func withReusingRuns(t *testing.T, test func(t *testing.T, m *testbed, run func())) {
	for name, cfg := range reusingRuns {
		m := newTestbed(t)
		m.test(t, name, func(t *testing.T) {
			cfg.Inputs = abc
			failed := 1
			if cfg.Key != "" || cfg.Update {
				failed = 0
				writeFile(t, "ok/file", "")
			}
			test(t, m, func() {
				t.Helper()
				m.run(t, failed, cfg, sh(writesTwice)...)
				failed = 0
				writeFile(t, "ok/file", "")
			})
		})
	}
}

// Guarantee: run.
func TestRun_resultThatAPowerCutHasShortenedRunsAgain(t *testing.T) {
	withReusingRuns(t, func(t *testing.T, _ *testbed, run func()) {
		run()
		replaceDir(t, "res/a", "cut/a")
		run()
		expectFile(t, "res/a/x", "a\n")
		expectFile(t, "a.log", "aa")
		expectFile(t, "b.log", "b")
	})
}

func TestRun_resumeAfterAPowerCutNeedsNoJournalOfResults(t *testing.T) {
	withReusingRuns(t, func(t *testing.T, m *testbed, run func()) {
		run()
		if journal.Stat("c.log").Exists() { // the run has finished, and so has synced that journal
			return
		}
		replaceDir(t, "res/a", "cut/a")
		jobstest.Check(t, os.Rename(m.base.State+"/results", "lost"))
		run()
		expectFile(t, "res/a/x", "a\n")
	})
}

func TestRun_shorterResultOfTheUserIsKept(t *testing.T) {
	for name, replace := range map[string]func(t *testing.T){
		"edit":                     func(t *testing.T) { writeFile(t, "res/a/x", "") },
		"copy with the same mtime": func(t *testing.T) { overwrite(t, "res/a/x", "") },
		"link to a file from the time of the job": func(t *testing.T) {
			jobstest.Check(t, os.Remove("res/a/x"))
			jobstest.Check(t, os.Symlink("../../cut/a/x", "res/a/x"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withReusingRuns(t, func(t *testing.T, _ *testbed, run func()) {
				run()
				awaitFileTime(t)
				replace(t)
				run()
				expectFile(t, "res/a/x", "")
				expectFile(t, "a.log", "a")
			})
		})
	}
}

func TestRun_olderDirectoryOfTheUserIsKept(t *testing.T) {
	tier.Slow(t)
	older := t.TempDir()
	for name := range reusingRuns {
		writeFile(t, filepath.Join(older, name, "x"), "")
		// --update judges the file by its age, so it must be newer than the inputs.
		jobstest.Check(t, os.Chtimes(filepath.Join(older, name, "x"), time.Time{}, time.Now().Add(time.Hour)))
	}
	tooOld := time.Now().Add(time.Second)
	jobstest.Eventually(t, "the files are a second old", func() bool { return time.Now().After(tooOld) })

	withReusingRuns(t, func(t *testing.T, _ *testbed, run func()) {
		run()
		replaceDir(t, "res/a", filepath.Join(older, filepath.Base(t.Name())))
		run()
		expectFile(t, "res/a/x", "")
		expectFile(t, "a.log", "a")
	})
}

func TestRun_warnsIfTheProgramSkipsAShortenedResult(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "update", func(t *testing.T) {
		cfg := Config{Inputs: abc[:1], Return: []string{"res/{}/x"}, Update: true}
		command := sh("test -e res/{}/x || { " + writesTwice + "; }")
		m.run(t, 0, cfg, command...)
		replaceDir(t, "res/a", "cut/a")
		m.run(t, 0, cfg, command...)
		m.expect(t, "", "the job did not write res/a/x")
	})
}
