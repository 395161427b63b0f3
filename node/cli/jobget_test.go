package cli

import (
	"testing"

	"workmanager/jobs"
	"workmanager/web/api"
)

func TestFailureCause_doesNotBlameTheOnlyPossibleWorker(t *testing.T) {
	t.Parallel()
	for arch, want := range map[string]string{"": "tried only on run-laptop", jobs.NoArch: ""} {
		task := jobs.Task{Tries: []jobs.Try{{Worker: "run-laptop", Error: "exit 4"}}}
		task.Needs.Arch = arch
		if got := failureCause(&task, api.JobDetails{}); got != want {
			t.Errorf("arch %q: got %q, want %q", arch, got, want)
		}
	}
}
