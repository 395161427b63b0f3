package run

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
	writtenBy := func(a *journal.Attempt) [][]resultFacts { return [][]resultFacts{{{File: result, writer: a}}} }
	newer := journal.File{Name: "in", Stamp: journal.Stamp{Mtime: 6}}
	cutOff := &journal.Record{State: journal.Started, ID: jobs.ID{2}, Time: time.Unix(9, 0)}
	done := &journal.Record{State: journal.Done}

	for _, tc := range []struct {
		name   string
		facts  facts
		update updateFacts

		explanation       string
		isSkipped         bool
		setAside, changes []string
	}{
		{name: "missing", update: updateFacts{results: [][]resultFacts{nil}}, explanation: "a result is missing"},
		{name: "a part is missing", update: updateFacts{results: writtenBy(attempt()), isPartMissing: true}, explanation: "a result is missing"},
		{name: "no record, as old as the input", update: updateFacts{results: writtenBy(nil), newestInput: result}, isSkipped: true},
		{name: "no record, older", update: updateFacts{results: writtenBy(nil), newestInput: newer}, explanation: "in is newer than a result"},
		{name: "the record beats the age", update: updateFacts{results: writtenBy(attempt()), newestInput: newer}, isSkipped: true},

		{name: "an older input", update: updateFacts{results: writtenBy(attempt(func(a *journal.Attempt) { a.Inputs[0].Stamp.Mtime++ }))}, explanation: "in changed"},
		{name: "another size", update: updateFacts{results: writtenBy(attempt(func(a *journal.Attempt) { a.Inputs[0].Stamp.Size++ }))}, explanation: "in changed"},
		{name: "an input more", update: updateFacts{results: writtenBy(attempt(func(a *journal.Attempt) { a.Inputs = nil }))}, explanation: "in is a new input"},
		{
			name:        "an input less",
			update:      updateFacts{results: writtenBy(attempt(func(a *journal.Attempt) { a.Inputs = append(a.Inputs, journal.File{Name: "x"}) }))},
			explanation: "x is no longer an input",
		},
		{
			name:      "the job's own file",
			update:    updateFacts{results: writtenBy(attempt(func(a *journal.Attempt) { a.Inputs[0] = journal.File{Name: "in", Role: journal.Written} }))},
			isSkipped: true,
		},
		{name: "another line", update: updateFacts{results: writtenBy(attempt(otherLine))}, explanation: "its line or a cell changed"},
		{name: "another number", update: updateFacts{results: writtenBy(attempt(func(a *journal.Attempt) { a.Words[0]++ }))}, explanation: "an argument changed"},
		{name: "another command", update: updateFacts{results: writtenBy(attempt(otherCommand))}, isSkipped: true, changes: []string{"the command"}},
		{
			name:      "another script",
			update:    updateFacts{results: [][]resultFacts{{{File: result, writer: attempt(), changes: []string{"s.py"}}}}},
			isSkipped: true, changes: []string{"s.py"},
		},

		{name: "unfinished", update: updateFacts{results: writtenBy(attempt(failed, otherCommand))}, explanation: "an attempt began r and did not finish"},
		{name: "killed", update: updateFacts{results: writtenBy(attempt(started))}, explanation: "an attempt began r and did not finish", setAside: []string{"r"}},
		{
			name:        "still being written",
			update:      updateFacts{results: [][]resultFacts{{{File: result, writer: attempt(started), isInUse: true}}}},
			explanation: "an attempt began r and did not finish",
		},
		{name: "stdout never got the name", update: updateFacts{results: writtenBy(attempt(func(a *journal.Attempt) { a.Files = nil }))}, explanation: "an attempt began r and did not finish"},
		{name: "failed without a trace", update: updateFacts{results: writtenBy(nil), last: attempt(failed)}, explanation: "its last attempt failed or was cut off"},
		{name: "another command failed without a trace", update: updateFacts{results: writtenBy(attempt()), last: attempt(failed, otherCommand)}, explanation: "its last attempt failed or was cut off"},
		{name: "written after a failure", update: updateFacts{results: writtenBy(nil), last: attempt(failed, func(a *journal.Attempt) { a.Ctime-- })}, isSkipped: true},
		{name: "a release's run was cut off", facts: facts{last: cutOff}, update: updateFacts{results: writtenBy(nil)}, explanation: "cut off"},
		{name: "a release's discarded run failed", update: updateFacts{results: writtenBy(nil), hasFailed: true}, explanation: "its last attempt failed or was cut off"},
		{name: "cut off, and done under another name", facts: facts{last: cutOff}, update: updateFacts{results: writtenBy(attempt()), last: attempt()}, isSkipped: true},

		{
			name: "a directory with the files of others",
			update: updateFacts{
				last:    attempt(),
				results: [][]resultFacts{{{File: result, writer: attempt()}, {File: journal.File{Name: "other"}, writer: attempt(started, otherLine)}}},
			},
			isSkipped: true,
		},
		{name: "replaced by an equal job", facts: facts{last: done, loss: &lostResult{cause: replaced}}, update: updateFacts{results: writtenBy(attempt())}, isSkipped: true},
		{name: "a link to the input", facts: facts{linkErr: errors.New("the input itself")}, update: updateFacts{results: writtenBy(nil)}, isSkipped: true},
	} {
		tc.update.job, tc.facts.update = attempt(), &tc.update
		d := plan(tc.facts)
		isExplained := tc.isSkipped || d.explanation == tc.explanation
		if d.reason.isSkipped() != tc.isSkipped || !isExplained || d.refusal != nil || !slices.Equal(d.setAside, tc.setAside) || !slices.Equal(d.changes, tc.changes) {
			t.Errorf("%s: got %+v", tc.name, d)
		}
	}
}

func TestJudge_contest(t *testing.T) {
	was := journal.Stamp{Size: 1, Mtime: 1}
	for _, tc := range []struct {
		name, pattern string
		change        func(*contest)
		isCollision   bool
		reuse         reuseVerdict
	}{
		{"another job", "d/r", func(*contest) {}, true, keepWithWarning},
		{"another job, in a directory", "d", func(*contest) {}, true, keepResult},
		{"a concurrent job, in a directory", "d", func(e *contest) { e.other.IsShared = true }, false, keepResult},
		{"a concurrent job with the same stem", "d/r*", func(e *contest) { e.other.IsShared, e.isOwnPattern = true, true }, true, keepResult},
		{"an earlier version of the line", "d/r", func(e *contest) { e.isListed = false }, false, runAgain},
		{"a file that is no input now", "d/r", func(e *contest) { e.isListed, e.own.IsFile, e.other.IsFile = false, true, true }, true, runAgain},
		{"another command", "d/r", func(e *contest) { e.isListed, e.other.Author = false, &journal.Author{Command: "x"} }, false, runAgain},
		{"both on hosts", "d/r", func(e *contest) { e.file.Role, e.other.Files[0].Role = journal.Received, journal.Received }, false, keepResult},
	} {
		author := new(journal.Author)
		e := contest{
			file: journal.File{Name: "d/r"}, own: &journal.Attempt{Author: author, Patterns: []string{tc.pattern}}, isListed: true,
			other: &journal.Attempt{Author: author, State: journal.Done, Line: journal.Hash{1}, Files: []journal.File{{Name: "d/r", Stamp: was}}},
		}
		tc.change(&e)
		if isCollision, reuse := judgeCollision(e, was), judgeReuse(e); isCollision != tc.isCollision || reuse != tc.reuse {
			t.Errorf("%s: got the collision %t and the verdict %d", tc.name, isCollision, reuse)
		}
	}
}
