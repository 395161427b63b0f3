package rules

import (
	"errors"
	"testing"
	"time"

	"workmanager/jobs/command"
	"workmanager/jobs/joberr"
	"workmanager/node/internal/exec"
	"workmanager/node/runner/journal"
)

// Guarantee: run.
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
		facts      Facts
		reason     Reason
		generation int
		isRefused  bool
	}{
		{name: "no record", reason: New},
		{name: "a record without facts", facts: Facts{Last: &journal.Record{State: journal.Done, Origin: journal.Imported}}, reason: New},
		{name: "forgotten", facts: Facts{Last: record(journal.Forgotten), Input: file}, reason: New, generation: 4},
		{name: "done", facts: Facts{Last: done, Input: file}, reason: Reuse, generation: 3},
		{name: "failed", facts: Facts{Last: record(journal.Failed), Input: file}, reason: Unfinished, generation: 3},
		{name: "cut off", facts: Facts{Last: record(journal.Started), Input: file}, reason: CutOff, generation: 3},
		{name: "touched", facts: Facts{Last: done, Input: touched}, reason: InputChanged, generation: 4},
		{name: "removed", facts: Facts{Last: done}, reason: InputChanged, generation: 4},
		{name: "another recipe", facts: Facts{Last: done, Input: file, Recipe: "x"}, reason: CommandChanged, generation: 4},
		{name: "the recipe of a release", facts: Facts{Last: done, Input: file, Recipe: "x", HasReleasedRecipe: true}, reason: Reuse, generation: 3},
		{name: "without a resume", facts: Facts{Last: done, Input: file, RepeatsJobs: true, Nonce: 77}, reason: Repeated, generation: 77},
		{name: "purged", facts: Facts{Last: record(journal.Purged)}, reason: ResultLost, generation: 4},
		{name: "result removed", facts: Facts{Last: done, Input: file, Loss: &LostResult{Cause: Removed}}, reason: ResultLost, generation: 4},

		{name: "a further input", facts: Facts{Last: withFiles(reads(file)), Files: reads(file)}, reason: Reuse, generation: 3},
		{name: "a further input touched", facts: Facts{Last: withFiles(reads(file)), Files: reads(touched)}, reason: InputChanged, generation: 4},
		{name: "a further input removed", facts: Facts{Last: withFiles(reads(file))}, reason: InputChanged, generation: 4},
		{name: "a further input added", facts: Facts{Last: withFiles(nil), Files: reads(file)}, reason: InputChanged, generation: 4},
		{name: "the job's own file edited", facts: Facts{Last: withFiles(written), Files: reads(edited)}, reason: Reuse, generation: 3},
		{name: "a release's record is trusted", facts: Facts{Last: done, Input: file, Files: reads(file)}, reason: Reuse, generation: 3},
		{name: "key, a further input touched", facts: Facts{HasKey: true, Last: withFiles(reads(file)), Files: reads(touched)}, reason: Reuse, generation: 3},

		{name: "key, touched", facts: Facts{HasKey: true, IsFile: true, Last: done, Input: touched}, reason: Reuse, generation: 3},
		{name: "key, edited", facts: Facts{HasKey: true, IsFile: true, Last: done, Input: edited}, reason: InputChanged},
		{name: "key, a line's file edited", facts: Facts{HasKey: true, Last: done, Input: edited}, reason: InputChanged, generation: 3},
		{name: "key, a line's file consumed", facts: Facts{HasKey: true, Last: done}, reason: Reuse, generation: 3},
		{name: "key, purged", facts: Facts{HasKey: true, Last: record(journal.Purged)}, reason: New, generation: 3},
		{name: "key, purged, with the same ID", facts: Facts{HasKey: true, Last: &journal.Record{State: journal.Purged, Origin: journal.Adopted}}, reason: Purged},
		{name: "key, result removed", facts: Facts{HasKey: true, Last: done, Loss: &LostResult{Cause: Removed}}, reason: ResultLost, generation: 4, isRefused: true},
		{name: "key, output damaged", facts: Facts{HasKey: true, Last: done, Loss: &LostResult{Cause: Damaged}}, reason: ResultLost, generation: 4},
		{name: "key, output lost in a power cut", facts: Facts{HasKey: true, Last: done, Age: day, Loss: &LostResult{Cause: Deleted}}, reason: ResultLost, generation: 4},
		{name: "key, output expired", facts: Facts{HasKey: true, Last: done, Age: 8 * day, Loss: &LostResult{Cause: Deleted}}, reason: ResultLost, generation: 4, isRefused: true},
		{name: "key, job expired", facts: Facts{HasKey: true, Last: done, Age: 31 * day, Loss: &LostResult{Cause: Deleted}}, reason: ResultLost, generation: 4},
	} {
		d := Plan(tc.facts)
		if d.Reason != tc.reason || d.Generation != tc.generation || (d.Refusal != nil) != tc.isRefused {
			t.Errorf("%s: got %+v, want reason %d, generation %d and refusal %t", tc.name, d, tc.reason, tc.generation, tc.isRefused)
		}
	}
}

// Guarantee: run.
func TestJudge(t *testing.T) {
	old, changed := journal.Stamp{Size: 1, Mtime: 1}, journal.Stamp{Size: 1, Mtime: 2}
	returned := [][]journal.File{{{Name: "r", Stamp: old}}}
	for _, tc := range []struct {
		name     string
		evidence Evidence
		stdout   string

		placement                   Placement
		hasChangedInput, isReplaced bool
		fails, isFinal, keepsOld    bool
		warnings                    int
	}{
		{name: "stdout", stdout: "x", placement: ToStdout},
		{name: "a failure", evidence: Evidence{Err: errors.New("exit 1")}, fails: true},
		{name: "too large", evidence: Evidence{Err: command.ErrTooLarge}, fails: true, isFinal: true},
		{name: "input removed", evidence: Evidence{InputBefore: old}, stdout: "x", hasChangedInput: true},
		{name: "input edited", evidence: Evidence{InputBefore: old, InputAfter: changed}, hasChangedInput: true},
		{name: "input edited, with output", evidence: Evidence{InputBefore: old, InputAfter: changed}, stdout: "x", hasChangedInput: true, isReplaced: true},
		{name: "a line's file created", evidence: Evidence{InputAfter: changed}},
		{name: "a new target", evidence: Evidence{Target: "t"}, stdout: "x", placement: ToTarget},
		{name: "a stale target", evidence: Evidence{Target: "t", TargetBefore: old, TargetAfter: old}, placement: ToTarget},
		{name: "the program's target", evidence: Evidence{Target: "t", TargetBefore: old, TargetAfter: changed}, placement: InTarget},
		{name: "a target that is up to date", evidence: Evidence{Target: "t", TargetBefore: old, TargetAfter: old, TargetAuthor: ByProgram}, placement: InTarget},
		{name: "a target that the command names", evidence: Evidence{Target: "t", TargetBefore: old, TargetAfter: old, TargetAuthor: LikelyProgram}, placement: InTarget, warnings: 1},
		{name: "output over the program's target", evidence: Evidence{Target: "t", TargetBefore: old, TargetAfter: old, TargetAuthor: ByProgram}, stdout: "x", fails: true, isFinal: true},
		{name: "output over a failed attempt's target", evidence: Evidence{Target: "t", TargetBefore: old, TargetAfter: old, TargetAuthor: ByFailure}, stdout: "x", placement: ToTarget, keepsOld: true},
		{name: "no output over an unknown target", evidence: Evidence{Target: "t", TargetBefore: old, TargetAfter: old, HasPlaceholder: true}, placement: ToTarget, keepsOld: true},
		{name: "no output over an earlier one", evidence: Evidence{Target: "t", TargetBefore: old, TargetAfter: old, HasPlaceholder: true, TargetAuthor: ByStdout}, placement: ToTarget},
		{name: "input grown beside a result", evidence: Evidence{InputBefore: old, InputAfter: changed, Grown: []string{"a"}, HasOtherResult: true}, hasChangedInput: true, warnings: 1},
		{name: "input grown again", evidence: Evidence{InputBefore: old, InputAfter: changed, Grown: []string{"a"}, HadGrown: true, HasOtherResult: true}, hasChangedInput: true, isReplaced: true},
		{name: "a returned file was there", evidence: Evidence{ReturnsBefore: returned, ReturnsAfter: returned}, warnings: 1},
		{name: "a returned file of an earlier attempt", evidence: Evidence{ReturnsBefore: returned, ReturnsAfter: returned, Written: []string{"r"}}},
		{name: "a killed child", evidence: Evidence{Children: "killed sleep"}, stdout: "x", fails: true, isFinal: true},
		{name: "a file left by a silent job", evidence: Evidence{LeftOnHost: []string{"sim.log"}}, fails: true, isFinal: true},
		{name: "a file left that is named after the input", evidence: Evidence{Cells: []string{"in/a.txt"}, LeftOnHost: []string{"a.out"}}, stdout: "x", fails: true, isFinal: true},
		{name: "a log left beside the output", evidence: Evidence{Cells: []string{"in/a.txt"}, LeftOnHost: []string{"sim.log"}}, stdout: "x"},
		{name: "a file left beside a target", evidence: Evidence{Cells: []string{"a"}, LeftOnHost: []string{"a.tmp"}, Target: "t"}, placement: ToTarget},
		{name: "the program's target and output", evidence: Evidence{Target: "t", TargetAfter: changed}, stdout: "x", fails: true, isFinal: true},
	} {
		tc.evidence.Result = &exec.Result{Output: command.BytesOutput([]byte(tc.stdout))}
		tc.evidence.Watched = []WatchedInput{{Name: "a", Before: tc.evidence.InputBefore, After: tc.evidence.InputAfter}}
		v := Judge(tc.evidence)
		isReplaced := len(v.Doubts) > 0 && v.Doubts[0].Kind == journal.InputReplaced
		if (v.Err != nil) != tc.fails || exec.IsFinal(v.Err) != tc.isFinal {
			t.Errorf("%s: got the error %v", tc.name, v.Err)
		}
		if v.Placement != tc.placement || v.HasChangedInput != tc.hasChangedInput || isReplaced != tc.isReplaced ||
			v.KeepsOldTarget != tc.keepsOld || len(v.Warnings) != tc.warnings {
			t.Errorf("%s: got %+v", tc.name, v)
		}
	}
}

func TestRetryRule(t *testing.T) {
	transient, missing, permanent := failure("exit 1", exec.Unknown), failure("exit 127", exec.Missing), failure("too large", exec.Permanent)
	final := joberr.Final(errors.New("the host was lost"))
	backOff, immediate, atNode := Retry{Retries: 2}, Retry{Retries: 2, IsImmediate: true}, Retry{IsCountedByNode: true}
	for _, tc := range []struct {
		rule     Retry
		failures int
		err      error
		isHalted bool
		want     RetryAction
	}{
		{backOff, 1, transient, false, RetryLater},
		{backOff, 2, errors.New("read the input"), false, RetryLater},
		{backOff, 3, transient, false, GiveUp},
		{backOff, 1, missing, false, GiveUp},
		{backOff, 1, permanent, false, GiveUp},
		{backOff, 1, final, false, GiveUp},
		{immediate, 2, missing, false, RetryNow},
		{immediate, 2, permanent, false, RetryNow},
		{immediate, 3, transient, false, GiveUp},
		{immediate, 1, transient, true, GiveUp},
		{immediate, 1, final, false, GiveUp},
		{atNode, 5, missing, false, RetryLater},
		{atNode, 1, permanent, false, GiveUp},
	} {
		if got := tc.rule.Next(tc.failures, tc.err, tc.isHalted); got != tc.want {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
	for failures, want := range map[int]time.Duration{1: time.Second, 2: 4 * time.Second, 3: 16 * time.Second, 9: 64 * time.Second} {
		if got := RetryDelay(failures); got != want {
			t.Errorf("the delay after %d failures is %s, want %s", failures, got, want)
		}
	}
}

func TestChangedInput_trustsRecordWithoutExpansions(t *testing.T) {
	mark := journal.File{Role: journal.Expansions}
	f := Facts{Files: []journal.File{mark, {Name: "a_R1"}}}
	r := &journal.Record{State: journal.Done, HasFiles: true}
	if got := ChangedInput(f, r); got != "" {
		t.Errorf("record of 0.4.0: got %q, want no change", got)
	}
	r.Files = []journal.File{mark}
	if got := ChangedInput(f, r); got != "a_R1" {
		t.Errorf("record without a match: got %q, want a_R1", got)
	}
}

func TestJudgeArrival(t *testing.T) {
	for _, tc := range []struct {
		name     string
		evidence ArrivalEvidence
		keepsOld bool
		role     journal.Role
	}{
		{"a new name", ArrivalEvidence{}, false, journal.Received},
		{"the job's earlier result", ArrivalEvidence{Old: OfSameJob}, false, journal.Received},
		{"a result of another command", ArrivalEvidence{Old: OfUnknown, IsOwnName: true}, false, journal.Received},
		{"the user's file", ArrivalEvidence{Old: OfUnknown}, true, journal.Received},
		{"an input edited in place", ArrivalEvidence{Old: OfUnknown, IsSent: true}, false, journal.Returned},
		{"another job's result", ArrivalEvidence{Old: OfOtherJob, IsOwnName: true}, true, journal.Received},
		{"another job's equal result", ArrivalEvidence{Old: OfOtherJob, IsSame: true}, false, journal.Returned},
		{"an input that another job has edited", ArrivalEvidence{Old: OfOtherJob, IsSent: true}, true, journal.Returned},
	} {
		if v := JudgeArrival(tc.evidence); (v.KeepsOld != "") != tc.keepsOld || v.Role != tc.role {
			t.Errorf("%s: got %+v", tc.name, v)
		}
	}
}

func failure(reason string, cause exec.Cause) error {
	return &exec.Failure{Failed: joberr.Failed{Reason: reason}, Cause: cause}
}

func TestHasOtherContent_ignoresEqualStamps(t *testing.T) {
	read := func(sum string) []journal.File {
		return []journal.File{{Name: "x", Stamp: journal.Stamp{Size: 1, Mtime: 1, Ctime: 1, Sum: sum}}}
	}
	if !HasOtherContent(Facts{Files: read("a")}, &journal.Record{HasFiles: true, Files: read("b")}) {
		t.Error("files that were written at the same time count as equal")
	}
	if HasOtherContent(Facts{Files: read("a")}, &journal.Record{}) {
		t.Error("a record without files is not trusted")
	}
}
