package term

import (
	"os"
	"strings"
	"testing"

	"workmanager/jobs/jobstest"
)

func TestRestrictStdout_onlyWarnsIfChmodFails(t *testing.T) {
	f := jobstest.Must(os.Open("/proc/self/comm")) // an empty regular file whose mode not even root can change
	defer f.Close()

	var stderr strings.Builder
	(&Terminal{Stdout: f, Stderr: &stderr}).RestrictStdout()
	if got := stderr.String(); !strings.Contains(got, "warning: other users may be able to read") {
		t.Errorf("got %q, want a warning", got)
	}
}
