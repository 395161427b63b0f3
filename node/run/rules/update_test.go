package rules

import (
	"errors"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/node/run/journal"
)

func TestPlan_update(t *testing.T) {
	result := journal.File{Name: "r", Stamp: journal.Stamp{Size: 1, Mtime: 5, Ctime: 5}}
	input := journal.File{Name: "in", Stamp: journal.Stamp{Size: 1, Mtime: 3}}
	// attempt returns a success of the job that has left the result, after some changes.
	attempt := func(changes ...func(*journal.Attempt)) *journal.Attempt {
		a := &journal.Attempt{
			Author: &journal.Author{Command: "c"}, State: journal.Done, ID: jobs.ID{1}, Time: time.Unix(10, 0),
			Inputs: []journal.File{input}, Files: []journal.File{result}, Ctime: 5,
		}
		for _, change := range changes {
			change(a)
		}
		return a
	}
	failed := func(a *journal.Attempt) { a.State = journal.Failed }
	started := func(a *journal.Attempt) { a.State = journal.Started }
	otherCommand := func(a *journal.Attempt) { a.Author.Command, a.Words = "d", journal.Hash{1} }
	otherLine := func(a *journal.Attempt) { a.Line = journal.Hash{1} }
	writtenBy := func(a *journal.Attempt) [][]ResultFacts { return [][]ResultFacts{{{File: result, Writer: a}}} }
	newer := journal.File{Name: "in", Stamp: journal.Stamp{Mtime: 6}}
	cutOff := &journal.Record{State: journal.Started, ID: jobs.ID{2}, Time: time.Unix(9, 0)}
	done := &journal.Record{State: journal.Done}

	for _, tc := range []struct {
		name   string
		facts  Facts
		update UpdateFacts

		explanation       string
		isSkipped         bool
		setAside, changes []string
	}{
		{name: "missing", update: UpdateFacts{Results: [][]ResultFacts{nil}}, explanation: "a result is missing"},
		{name: "a part is missing", update: UpdateFacts{Results: writtenBy(attempt()), IsPartMissing: true}, explanation: "a result is missing"},
		{name: "no record, as old as the input", update: UpdateFacts{Results: writtenBy(nil), NewestInput: result}, isSkipped: true},
		{name: "no record, older", update: UpdateFacts{Results: writtenBy(nil), NewestInput: newer}, explanation: "in is newer than a result"},
		{name: "the record beats the age", update: UpdateFacts{Results: writtenBy(attempt()), NewestInput: newer}, isSkipped: true},

		{name: "an older input", update: UpdateFacts{Results: writtenBy(attempt(func(a *journal.Attempt) { a.Inputs[0].Stamp.Mtime++ }))}, explanation: "in changed"},
		{name: "another size", update: UpdateFacts{Results: writtenBy(attempt(func(a *journal.Attempt) { a.Inputs[0].Stamp.Size++ }))}, explanation: "in changed"},
		{name: "an input more", update: UpdateFacts{Results: writtenBy(attempt(func(a *journal.Attempt) { a.Inputs = nil }))}, explanation: "in is a new input"},
		{
			name:        "an input less",
			update:      UpdateFacts{Results: writtenBy(attempt(func(a *journal.Attempt) { a.Inputs = append(a.Inputs, journal.File{Name: "x"}) }))},
			explanation: "x is no longer an input",
		},
		{
			name:      "the job's own file",
			update:    UpdateFacts{Results: writtenBy(attempt(func(a *journal.Attempt) { a.Inputs[0] = journal.File{Name: "in", Role: journal.Written} }))},
			isSkipped: true,
		},
		{name: "another line", update: UpdateFacts{Results: writtenBy(attempt(otherLine))}, explanation: "its line or a cell changed"},
		{name: "another number", update: UpdateFacts{Results: writtenBy(attempt(func(a *journal.Attempt) { a.Words[0]++ }))}, explanation: "an argument changed"},
		{name: "another command", update: UpdateFacts{Results: writtenBy(attempt(otherCommand))}, isSkipped: true, changes: []string{"the command"}},
		{
			name:      "another script",
			update:    UpdateFacts{Results: [][]ResultFacts{{{File: result, Writer: attempt(), Changes: []string{"s.py"}}}}},
			isSkipped: true, changes: []string{"s.py"},
		},

		{name: "unfinished", update: UpdateFacts{Results: writtenBy(attempt(failed, otherCommand))}, explanation: "an attempt began r and did not finish"},
		{name: "killed", update: UpdateFacts{Results: writtenBy(attempt(started))}, explanation: "an attempt began r and did not finish", setAside: []string{"r"}},
		{
			name:        "still being written",
			update:      UpdateFacts{Results: [][]ResultFacts{{{File: result, Writer: attempt(started), IsInUse: true}}}},
			explanation: "an attempt began r and did not finish",
		},
		{name: "stdout never got the name", update: UpdateFacts{Results: writtenBy(attempt(func(a *journal.Attempt) { a.Files = nil }))}, explanation: "an attempt began r and did not finish"},
		{name: "failed without a trace", update: UpdateFacts{Results: writtenBy(nil), Last: attempt(failed)}, explanation: "its last attempt failed or was cut off"},
		{name: "another command failed without a trace", update: UpdateFacts{Results: writtenBy(attempt()), Last: attempt(failed, otherCommand)}, explanation: "its last attempt failed or was cut off"},
		{name: "written after a failure", update: UpdateFacts{Results: writtenBy(nil), Last: attempt(failed, func(a *journal.Attempt) { a.Ctime-- })}, isSkipped: true},
		{name: "a release's run was cut off", facts: Facts{Last: cutOff}, update: UpdateFacts{Results: writtenBy(nil)}, explanation: "cut off"},
		{name: "a release's discarded run failed", update: UpdateFacts{Results: writtenBy(nil), HasFailed: true}, explanation: "its last attempt failed or was cut off"},
		{name: "cut off, and done under another name", facts: Facts{Last: cutOff}, update: UpdateFacts{Results: writtenBy(attempt()), Last: attempt()}, isSkipped: true},

		{
			name: "a directory with the files of others",
			update: UpdateFacts{
				Last:    attempt(),
				Results: [][]ResultFacts{{{File: result, Writer: attempt()}, {File: journal.File{Name: "other"}, Writer: attempt(started, otherLine)}}},
			},
			isSkipped: true,
		},
		{name: "replaced by an equal job", facts: Facts{Last: done, Loss: &LostResult{Cause: Replaced}}, update: UpdateFacts{Results: writtenBy(attempt())}, isSkipped: true},
		{name: "a link to the input", facts: Facts{LinkErr: errors.New("the input itself")}, update: UpdateFacts{Results: writtenBy(nil)}, isSkipped: true},
	} {
		tc.update.Job, tc.facts.Update = attempt(), &tc.update
		d := Plan(tc.facts)
		isExplained := tc.isSkipped || d.Explanation == tc.explanation
		if d.Reason.IsSkipped() != tc.isSkipped || !isExplained || d.Refusal != nil || !slices.Equal(d.SetAside, tc.setAside) || !slices.Equal(d.Changes, tc.changes) {
			t.Errorf("%s: got %+v", tc.name, d)
		}
	}
}

func TestJudge_contest(t *testing.T) {
	was := journal.Stamp{Size: 1, Mtime: 1}
	for _, tc := range []struct {
		name, pattern string
		change        func(*Contest)
		isCollision   bool
		reuse         ReuseVerdict
	}{
		{"another job", "d/r", func(*Contest) {}, true, KeepWithWarning},
		{"another job, in a directory", "d", func(*Contest) {}, true, KeepResult},
		{"a concurrent job, in a directory", "d", func(e *Contest) { e.Other.IsShared = true }, false, KeepResult},
		{"a concurrent job with the same stem", "d/r*", func(e *Contest) { e.Other.IsShared, e.IsOwnPattern = true, true }, true, KeepResult},
		{"an earlier version of the line", "d/r", func(e *Contest) { e.IsListed = false }, false, RunAgain},
		{"a file that is no input now", "d/r", func(e *Contest) { e.IsListed, e.Own.IsFile, e.Other.IsFile = false, true, true }, true, RunAgain},
		{"another command", "d/r", func(e *Contest) { e.IsListed, e.Other.Author = false, &journal.Author{Command: "x"} }, false, RunAgain},
		{"both on hosts", "d/r", func(e *Contest) { e.File.Role, e.Other.Files[0].Role = journal.Received, journal.Received }, false, KeepResult},
	} {
		author := new(journal.Author)
		e := Contest{
			File: journal.File{Name: "d/r"}, Own: &journal.Attempt{Author: author, Patterns: []string{tc.pattern}}, IsListed: true,
			Other: &journal.Attempt{Author: author, State: journal.Done, Line: journal.Hash{1}, Files: []journal.File{{Name: "d/r", Stamp: was}}},
		}
		tc.change(&e)
		if isCollision, reuse := JudgeCollision(e, was), JudgeReuse(e); isCollision != tc.isCollision || reuse != tc.reuse {
			t.Errorf("%s: got the collision %t and the verdict %d", tc.name, isCollision, reuse)
		}
	}
}
