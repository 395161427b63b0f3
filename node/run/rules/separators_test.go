package rules

import (
	"testing"

	"workmanager/node/run/journal"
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
