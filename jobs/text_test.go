package jobs_test

import (
	"testing"

	"workmanager/jobs"
)

func TestPlural(t *testing.T) {
	for n, want := range map[int]string{0: "0 jobs", 1: "1 job", 999: "999 jobs", 12480: "12,480 jobs", -1234567: "-1,234,567 jobs"} {
		if got := jobs.Plural(n, "job"); got != want {
			t.Errorf("Plural(%d) = %q, want %q", n, got, want)
		}
	}
}
