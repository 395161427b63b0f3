package status

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

func TestExplainWaitsFor_namesTheWaitItsDeadlineAndTheCommand(t *testing.T) {
	now := time.Date(2026, 1, 1, 9, 0, 0, 0, time.UTC)
	const until = " until 2026-01-04 09:00:00 UTC, in 3 days."
	for _, tc := range []struct {
		answers    string
		children   int
		isSleep    bool
		text, hint string // hint is the end of the last reason
	}{
		{"approval", 0, false, "waits for approval" + until, "0 approval JSON"},
		{"legal review,cfo", 0, false, "waits for legal review or cfo" + until, "0 'legal review' JSON"},
		{"Ann's $(ok)", 1, false, "waits for 1 child, and for Ann's $(ok)" + until, `0 'Ann'\''s $(ok)' JSON`},
		{"-x", 0, false, "waits for -x" + until, "0 -- -x JSON"},
		{"a\nb", 0, false, "waits for a\nb" + until, "0 NAME JSON"},
		{"", 3, false, "waits for 3 children.", "holds no slot meanwhile."},
		{"cool off", 0, true, "sleeps" + until, "0 'cool off' true"},
		{"rest", 2, true, "waits for 2 children, and sleeps" + until, "0 rest true"},
	} {
		w := jobs.WaitSummary{Children: tc.children, Sleep: tc.isSleep, Until: now.Add(72 * time.Hour)}
		if tc.answers != "" {
			w.Answers = strings.Split(tc.answers, ",")
		}

		var e api.Explanation
		explainWaitsFor(&e, jobs.ID{}, &w, now)
		if e.Text != "The job "+tc.text || !strings.HasSuffix(e.Reasons[len(e.Reasons)-1], tc.hint) {
			t.Errorf("got %q and %q, want %q and %q", e.Text, e.Reasons, tc.text, tc.hint)
		}
	}
}
