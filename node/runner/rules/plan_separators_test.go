package rules

import (
	"testing"
	"time"

	"workmanager/node/runner/journal"
)

func TestRecord_isComparedUpToSeparatorThatItLacks(t *testing.T) {
	first := journal.File{Role: journal.Expansions}
	second := journal.File{Name: "second", Role: journal.Expansions}
	for _, tc := range []struct {
		recorded, now []journal.File
		isChanged     bool
	}{
		{[]journal.File{first}, []journal.File{first, second, {Name: "a"}}, false},
		{[]journal.File{first}, []journal.File{first, {Name: "a"}, second}, true},
		{[]journal.File{first, second}, []journal.File{first, second, {Name: "a"}}, true},
	} {
		record := &journal.Record{State: journal.Done, HasFiles: true, Files: tc.recorded}
		if got := ChangedInput(Facts{Files: tc.now}, record); (got != "") != tc.isChanged {
			t.Errorf("ChangedInput for %v: got %q", tc, got)
		}
		u := &UpdateFacts{Job: &journal.Attempt{Inputs: tc.now}}
		if got := ExplainStale(u, ResultFacts{Writer: &journal.Attempt{Inputs: tc.recorded}}); (got != "") != tc.isChanged {
			t.Errorf("ExplainStale for %v: got %q", tc, got)
		}
	}
}

func TestPlan_reportsUnwatchedInputThatIsNewerThanResult(t *testing.T) {
	const made = 5
	separator := journal.File{Name: "second", Role: journal.Expansions}
	older := journal.File{Name: "older", Stamp: journal.Stamp{Mtime: made}}
	newer := journal.File{Name: "newer", Stamp: journal.Stamp{Mtime: made + 1}}
	written := journal.File{Name: "newer", Stamp: newer.Stamp, Role: journal.Written}
	result := journal.File{Name: "result", Stamp: journal.Stamp{Mtime: made}}
	for name, tc := range map[string]struct {
		recorded, now []journal.File
		want          string
	}{
		"newer":               {nil, []journal.File{separator, older, newer}, "newer"},
		"not newer":           {nil, []journal.File{separator, older}, ""},
		"a redirection":       {nil, []journal.File{separator, written}, ""},
		"recorded as written": {[]journal.File{written}, []journal.File{separator, newer}, ""},
		"watched":             {[]journal.File{separator, newer}, []journal.File{separator, newer}, ""},
	} {
		record := &journal.Record{State: journal.Done, Time: time.Unix(0, made), HasFiles: true, Files: tc.recorded}
		job := &journal.Attempt{Author: new(journal.Author), Inputs: tc.now}
		renewed := &journal.Attempt{Author: job.Author, State: journal.Done, Time: time.Now(), Inputs: tc.recorded, Files: []journal.File{result}}
		update := &UpdateFacts{Job: job, Results: [][]ResultFacts{{{File: result, Writer: renewed}}}}
		for reason, f := range map[Reason]Facts{Reuse: {Last: record, Files: tc.now}, UpToDate: {Update: update}} {
			d := Plan(f)
			var got string
			if d.Unwatched != nil {
				got = d.Unwatched.Name
			}
			if d.Reason != reason || got != tc.want {
				t.Errorf("%s: got the reason %d and %q, want %d and %q", name, d.Reason, got, reason, tc.want)
			}
		}
	}
	withoutFiles := &journal.Record{State: journal.Done, Time: time.Unix(0, made)}
	if d := Plan(Facts{Last: withoutFiles, Files: []journal.File{newer}}); d.Reason != Reuse || d.Unwatched == nil {
		t.Errorf("a record without files: got %+v", d)
	}
}
