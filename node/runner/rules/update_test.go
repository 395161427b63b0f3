package rules

import (
	"errors"
	"slices"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/node/runner/journal"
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
	editedInput := func(a *journal.Attempt) { a.InputChange = journal.InputChanged }
	created := func(a *journal.Attempt) { a.Inputs = []journal.File{{Name: "r", Role: journal.Returned}} }
	script := []string{"s.py"}
	changedScript := func(a *journal.Attempt) [][]ResultFacts {
		return [][]ResultFacts{{{File: result, Writer: a, Changes: script, ChangedFiles: script}}}
	}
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
		{name: "another command", update: UpdateFacts{Results: writtenBy(attempt(otherCommand))}, explanation: "the command changed"},
		{name: "another script", update: UpdateFacts{Results: changedScript(attempt())}, explanation: "s.py changed"},
		{
			name: "another script in an unfinished run", facts: Facts{Last: done, ChangedFiles: script},
			update: UpdateFacts{Results: changedScript(attempt())}, explanation: "s.py changed",
		},
		{
			name:      "another variable",
			update:    UpdateFacts{Results: [][]ResultFacts{{{File: result, Writer: attempt(), Changes: []string{"$TOKEN"}}}}},
			isSkipped: true, changes: []string{"$TOKEN"},
		},
		{name: "another script that has edited its input", update: UpdateFacts{Results: changedScript(attempt(editedInput))}, isSkipped: true, changes: script},
		{
			name:      "another script whose result may be its input",
			update:    UpdateFacts{Results: changedScript(attempt()), Last: attempt(), NamedResults: []string{"r"}},
			isSkipped: true, changes: script,
		},
		{
			name:        "another script that has created the file of a cell",
			update:      UpdateFacts{Results: changedScript(attempt()), Last: attempt(created), NamedResults: []string{"r"}},
			explanation: "s.py changed",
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
	unlisted := func(e *Contest) { e.IsListed, e.IsCurrent = false, false }
	for _, tc := range []struct {
		name, pattern    string
		change           func(*Contest)
		collision, reuse ContestVerdict
	}{
		{"another job", "d/r", func(*Contest) {}, Fail, Fail},
		{"another job, in a directory", "d", func(*Contest) {}, Fail, Accept},
		{"a file that someone else has changed, in a directory", "d", func(e *Contest) { e.Other.Files = nil }, Accept, Accept},
		{"a repeated collision, in a directory", "d", func(e *Contest) { e.Other.Files, e.WasLeftByFailure = nil, true }, Fail, Accept},
		{"a concurrent job, in a directory", "d", func(e *Contest) { e.Other.IsShared = true }, Accept, Accept},
		{"a concurrent job with the same stem", "d/r*", func(e *Contest) { e.Other.IsShared, e.IsOwnPattern = true, true }, Fail, Accept},
		{"an earlier version of the line", "d/r", unlisted, Accept, RunAgain},
		{"a file that is no input now", "d/r", func(e *Contest) { unlisted(e); e.Own.IsFile, e.Other.IsFile = true, true }, AcceptWithWarning, RunAgain},
		{"another command", "d/r", func(e *Contest) { unlisted(e); e.Other.Author = &journal.Author{Command: "x"} }, Accept, RunAgain},
		{"both on hosts", "d/r", func(e *Contest) { e.File.Role, e.Other.Files[0].Role = journal.Received, journal.Received }, Accept, Accept},
	} {
		author := new(journal.Author)
		e := Contest{
			File: journal.File{Name: "d/r"}, Own: &journal.Attempt{Author: author, Patterns: []string{tc.pattern}}, IsListed: true, IsCurrent: true,
			Other: &journal.Attempt{Author: author, State: journal.Done, Line: journal.Hash{1}, Files: []journal.File{{Name: "d/r", Stamp: was}}},
		}
		tc.change(&e)
		if collision, reuse := JudgeCollision(e, was), JudgeReuse(e); collision != tc.collision || reuse != tc.reuse {
			t.Errorf("%s: got the verdicts %d and %d", tc.name, collision, reuse)
		}
	}
}
