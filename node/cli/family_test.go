package cli

import (
	"fmt"
	"strings"
	"testing"

	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
)

func TestJobActions_sayWhatTheyDoToAFamily(t *testing.T) {
	n := startLiveNode(t)
	parent := n.submitWaiting(t, `{"children":{"k":2}}`)
	var child, plain api.Job
	n.send(t, "POST", "/v1/jobs", fmt.Sprintf(`{"kind":"dig","key":"k/0","parent":%q}`, parent), &child)
	n.send(t, "POST", "/v1/jobs", `{"kind":"agent"}`, &plain)
	header, _ := n.send(t, "POST", "/v1/work/agent?wait=25s", "", nil)
	n.send(t, "DELETE", "/v1/leases/"+header.Get(api.HeaderLease)+"?back=true&retry_after=1h", "", nil)

	waits := "job " + parent + " waits for 2 child jobs"
	for _, c := range []struct {
		command, stdout, stderr string
		exit                    int
	}{
		{"reschedule " + parent, "", waits, term.ExitFailed},
		{"reschedule --state snoozed --dry-run", "1 of 2 jobs would be rescheduled", waits, term.ExitDone},
		{"reschedule --state snoozed", "1 job rescheduled", "skipped 1 job; first reason: " + waits, term.ExitDone},
		{"cancel --kind agent --dry-run", "2 jobs would be cancelled", "Any child jobs are cancelled too, and cancelling a child fails its parent.", term.ExitDone},
		{"cancel --kind agent --dry-run --purge", "2 jobs would be purged", "Any child jobs are purged too", term.ExitDone},
		{"cancel " + plain.ID, "cancelled", "", term.ExitDone},
		{"cancel " + child.ID, "cancelled", "is a child of job " + parent, term.ExitDone},
	} {
		exit, stdout, stderr := n.run(t, strings.Fields("job "+c.command+" -o table")...)
		hasStderr := strings.Contains(stderr, c.stderr) && (c.stderr != "" || stderr == "")
		if exit != c.exit || !strings.Contains(stdout, c.stdout) || !hasStderr {
			t.Errorf("job %s: got %d, %q, %q; want %d, %q, %q", c.command, exit, stdout, stderr, c.exit, c.stdout, c.stderr)
		}
	}
}
