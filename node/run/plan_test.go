package run

import (
	"errors"
	"testing"
	"time"

	"workmanager/jobs/command"
	"workmanager/jobs/joberr"
	"workmanager/node/internal/exec"
	"workmanager/node/run/journal"
)

func TestPlan(t *testing.T) {
	file := journal.Stamp{Size: 1, Mtime: 1, Ctime: 1, Sum: "0000001a"}
	touched, edited := file, file
	touched.Ctime, edited.Ctime, edited.Sum = 2, 2, "0000002b"
	record := func(state journal.State) *journal.Record {
		return &journal.Record{State: state, Generation: 3, Input: file}
	}
	done := record(journal.Done)
	reads := func(s journal.Stamp) []journal.File { return []journal.File{{Name: "x", Stamp: s}} }
	withFiles := func(files []journal.File) *journal.Record {
		return &journal.Record{State: journal.Done, Generation: 3, Files: files, HasFiles: true}
	}
	written := []journal.File{{Name: "x", Stamp: file, Role: journal.Written}}
	const day = 24 * time.Hour
	for _, tc := range []struct {
		name       string
		facts      facts
		reason     reason
		generation int
		isRefused  bool
	}{
		{name: "no record", reason: isNew},
		{name: "a record without facts", facts: facts{last: &journal.Record{State: journal.Done, Origin: journal.Imported}}, reason: isNew},
		{name: "forgotten", facts: facts{last: record(journal.Forgotten), input: file}, reason: isNew, generation: 4},
		{name: "done", facts: facts{last: done, input: file}, reason: reuse, generation: 3},
		{name: "failed", facts: facts{last: record(journal.Failed), input: file}, reason: isUnfinished, generation: 3},
		{name: "cut off", facts: facts{last: record(journal.Started), input: file}, reason: wasCutOff, generation: 3},
		{name: "touched", facts: facts{last: done, input: touched}, reason: inputChanged, generation: 4},
		{name: "removed", facts: facts{last: done}, reason: inputChanged, generation: 4},
		{name: "another recipe", facts: facts{last: done, input: file, recipe: "x"}, reason: commandChanged, generation: 4},
		{name: "the recipe of a release", facts: facts{last: done, input: file, recipe: "x", hasReleasedRecipe: true}, reason: reuse, generation: 3},
		{name: "without a resume", facts: facts{last: done, input: file, repeatsJobs: true, nonce: 77}, reason: isRepeated, generation: 77},
		{name: "purged", facts: facts{last: record(journal.Purged)}, reason: resultLost, generation: 4},
		{name: "result removed", facts: facts{last: done, input: file, loss: &lostResult{cause: removed}}, reason: resultLost, generation: 4},

		{name: "a further input", facts: facts{last: withFiles(reads(file)), files: reads(file)}, reason: reuse, generation: 3},
		{name: "a further input touched", facts: facts{last: withFiles(reads(file)), files: reads(touched)}, reason: inputChanged, generation: 4},
		{name: "a further input removed", facts: facts{last: withFiles(reads(file))}, reason: inputChanged, generation: 4},
		{name: "a further input added", facts: facts{last: withFiles(nil), files: reads(file)}, reason: inputChanged, generation: 4},
		{name: "the job's own file edited", facts: facts{last: withFiles(written), files: reads(edited)}, reason: reuse, generation: 3},
		{name: "a release's record is trusted", facts: facts{last: done, input: file, files: reads(file)}, reason: reuse, generation: 3},
		{name: "key, a further input touched", facts: facts{hasKey: true, last: withFiles(reads(file)), files: reads(touched)}, reason: reuse, generation: 3},

		{name: "key, touched", facts: facts{hasKey: true, isFile: true, last: done, input: touched}, reason: reuse, generation: 3},
		{name: "key, edited", facts: facts{hasKey: true, isFile: true, last: done, input: edited}, reason: inputChanged},
		{name: "key, a line's file edited", facts: facts{hasKey: true, last: done, input: edited}, reason: inputChanged, generation: 3},
		{name: "key, a line's file consumed", facts: facts{hasKey: true, last: done}, reason: reuse, generation: 3},
		{name: "key, purged", facts: facts{hasKey: true, last: record(journal.Purged)}, reason: isNew, generation: 3},
		{name: "key, purged, with the same ID", facts: facts{hasKey: true, last: &journal.Record{State: journal.Purged, Origin: journal.Adopted}}, reason: wasPurged},
		{name: "key, result removed", facts: facts{hasKey: true, last: done, loss: &lostResult{cause: removed}}, reason: resultLost, generation: 4, isRefused: true},
		{name: "key, output damaged", facts: facts{hasKey: true, last: done, loss: &lostResult{cause: damaged}}, reason: resultLost, generation: 4},
		{name: "key, output lost in a power cut", facts: facts{hasKey: true, last: done, age: day, loss: &lostResult{cause: deleted}}, reason: resultLost, generation: 4},
		{name: "key, output expired", facts: facts{hasKey: true, last: done, age: 8 * day, loss: &lostResult{cause: deleted}}, reason: resultLost, generation: 4, isRefused: true},
		{name: "key, job expired", facts: facts{hasKey: true, last: done, age: 31 * day, loss: &lostResult{cause: deleted}}, reason: resultLost, generation: 4},
	} {
		d := plan(tc.facts)
		if d.reason != tc.reason || d.generation != tc.generation || (d.refusal != nil) != tc.isRefused {
			t.Errorf("%s: got %+v, want reason %d, generation %d and refusal %t", tc.name, d, tc.reason, tc.generation, tc.isRefused)
		}
	}
}

func TestJudge(t *testing.T) {
	old, changed := journal.Stamp{Size: 1, Mtime: 1}, journal.Stamp{Size: 1, Mtime: 2}
	returned := [][]journal.File{{{Name: "r", Stamp: old}}}
	for _, tc := range []struct {
		name     string
		evidence evidence
		stdout   string

		placement                placement
		hasChangedInput, hasNote bool
		fails, isFinal, keepsOld bool
		warnings                 int
	}{
		{name: "stdout", stdout: "x", placement: toStdout},
		{name: "a failure", evidence: evidence{err: errors.New("exit 1")}, fails: true},
		{name: "too large", evidence: evidence{err: command.ErrTooLarge}, fails: true, isFinal: true},
		{name: "input removed", evidence: evidence{inputBefore: old}, stdout: "x", hasChangedInput: true},
		{name: "input edited", evidence: evidence{inputBefore: old, inputAfter: changed}, hasChangedInput: true},
		{name: "input edited, with output", evidence: evidence{inputBefore: old, inputAfter: changed}, stdout: "x", hasChangedInput: true, hasNote: true},
		{name: "a line's file created", evidence: evidence{inputAfter: changed}},
		{name: "a new target", evidence: evidence{target: "t"}, stdout: "x", placement: toTarget},
		{name: "a stale target", evidence: evidence{target: "t", targetBefore: old, targetAfter: old}, placement: toTarget},
		{name: "the program's target", evidence: evidence{target: "t", targetBefore: old, targetAfter: changed}, placement: inTarget},
		{name: "a target that is up to date", evidence: evidence{target: "t", targetBefore: old, targetAfter: old, targetAuthor: byProgram}, placement: inTarget},
		{name: "a target that the command names", evidence: evidence{target: "t", targetBefore: old, targetAfter: old, targetAuthor: likelyProgram}, placement: inTarget, warnings: 1},
		{name: "output over the program's target", evidence: evidence{target: "t", targetBefore: old, targetAfter: old, targetAuthor: byProgram}, stdout: "x", fails: true, isFinal: true},
		{name: "output over a failed attempt's target", evidence: evidence{target: "t", targetBefore: old, targetAfter: old, targetAuthor: byFailure}, stdout: "x", placement: toTarget, keepsOld: true},
		{name: "no output over an unknown target", evidence: evidence{target: "t", targetBefore: old, targetAfter: old, hasPlaceholder: true}, placement: toTarget, keepsOld: true},
		{name: "no output over an earlier one", evidence: evidence{target: "t", targetBefore: old, targetAfter: old, hasPlaceholder: true, targetAuthor: byStdout}, placement: toTarget},
		{name: "input grown beside a result", evidence: evidence{inputBefore: old, inputAfter: changed, grown: []string{"a"}, hasOtherResult: true}, hasChangedInput: true, warnings: 1},
		{name: "input grown again", evidence: evidence{inputBefore: old, inputAfter: changed, grown: []string{"a"}, hadGrown: true, hasOtherResult: true}, hasChangedInput: true},
		{name: "a returned file was there", evidence: evidence{returnsBefore: returned, returnsAfter: returned}, warnings: 1},
		{name: "a returned file of an earlier attempt", evidence: evidence{returnsBefore: returned, returnsAfter: returned, written: []string{"r"}}},
		{name: "the program's target and output", evidence: evidence{target: "t", targetAfter: changed}, stdout: "x", fails: true, isFinal: true},
	} {
		tc.evidence.result = &exec.Result{Output: command.BytesOutput([]byte(tc.stdout))}
		v := judge(tc.evidence)
		if (v.err != nil) != tc.fails || exec.IsFinal(v.err) != tc.isFinal {
			t.Errorf("%s: got the error %v", tc.name, v.err)
		}
		if v.placement != tc.placement || v.hasChangedInput != tc.hasChangedInput || (v.inputWarning != "") != tc.hasNote ||
			v.keepsOldTarget != tc.keepsOld || len(v.warnings) != tc.warnings {
			t.Errorf("%s: got %+v", tc.name, v)
		}
	}
}

func TestRetryRule(t *testing.T) {
	transient, missing, permanent := failure("exit 1", exec.Unknown), failure("exit 127", exec.Missing), failure("too large", exec.Permanent)
	final := joberr.Final(errors.New("the host was lost"))
	backOff, immediate, atNode := RetryRule{Retries: 2}, RetryRule{Retries: 2, IsImmediate: true}, RetryRule{isCountedByNode: true}
	for _, tc := range []struct {
		rule     RetryRule
		failures int
		err      error
		isHalted bool
		want     retryAction
	}{
		{backOff, 1, transient, false, retryLater},
		{backOff, 2, errors.New("read the input"), false, retryLater},
		{backOff, 3, transient, false, giveUp},
		{backOff, 1, missing, false, giveUp},
		{backOff, 1, permanent, false, giveUp},
		{backOff, 1, final, false, giveUp},
		{immediate, 2, missing, false, retryNow},
		{immediate, 2, permanent, false, retryNow},
		{immediate, 3, transient, false, giveUp},
		{immediate, 1, transient, true, giveUp},
		{immediate, 1, final, false, giveUp},
		{atNode, 5, missing, false, retryLater},
		{atNode, 1, permanent, false, giveUp},
	} {
		if got := tc.rule.next(tc.failures, tc.err, tc.isHalted); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
	for failures, want := range map[int]time.Duration{1: time.Second, 2: 4 * time.Second, 3: 16 * time.Second, 9: 64 * time.Second} {
		if got := retryDelay(failures); got != want {
			t.Errorf("the delay after %d failures is %s, want %s", failures, got, want)
		}
	}
}

func TestChangedInput_trustsRecordWithoutExpansions(t *testing.T) {
	mark := journal.File{Role: journal.Expansions}
	f := facts{files: []journal.File{mark, {Name: "a_R1"}}}
	r := &journal.Record{State: journal.Done, HasFiles: true}
	if got := changedInput(f, r); got != "" {
		t.Errorf("record of an earlier release: got %q, want no change", got)
	}
	r.Files = []journal.File{mark}
	if got := changedInput(f, r); got != "a_R1" {
		t.Errorf("record without a match: got %q, want a_R1", got)
	}
}
