package rules

import (
	"strings"
	"testing"
	"time"
)

func TestJudgeResume_refusesChangedCommandsAndOldLines(t *testing.T) {
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	limit := now.Add(-MaxLineAge)
	old := limit.Add(-time.Second)

	for name, c := range map[string]struct {
		facts ResumeFacts
		want  string // a part of the error, or "" for none
	}{
		"no failure":          {ResumeFacts{}, ""},
		"a line at the limit": {ResumeFacts{FailedAt: limit}, ""},
		"an old line":         {ResumeFacts{FailedAt: old}, "at 2026-04-30 23:59:59, over 12 hours ago; --fresh"},
		"an old file":         {ResumeFacts{FailedAt: old, NamesFile: true}, ""},
		"a change":            {ResumeFacts{Changes: []string{"job.py"}, NamesFile: true}, "job.py changed"},
		"a change and age":    {ResumeFacts{Changes: []string{"job.py"}, FailedAt: old}, "job.py changed"},
	} {
		c.facts.Now = now
		got := ""
		if err := JudgeResume(c.facts); err != nil {
			got = err.Error()
		}
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
