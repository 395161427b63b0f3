package cli

import (
	"strings"
	"testing"

	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
)

func TestJobRetry_redoesAStepByIDOrFilter(t *testing.T) {
	n := startLiveNode(t)
	fail := func(step string) string {
		var job api.Job
		n.send(t, "POST", "/v1/jobs", `{"kind":"import"}`, &job)
		header, _ := n.send(t, "POST", "/v1/work/import?wait=25s", "", nil)
		n.saveSteps(t, job.ID, "failed step "+step, "started step "+step)
		n.send(t, "DELETE", "/v1/leases/"+header.Get(api.HeaderLease)+"?final=true", "", nil)
		return job.ID
	}
	first, second, other := fail("page 1"), fail("page 2"), fail("charge")

	for _, tc := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"--redo", "", first}, term.ExitUsage, "--redo is empty"},
		{[]string{"--redo", "page 1", "-o", "table", other, first}, term.ExitFailed, other + ` has no failed step "page 1"`},
		{[]string{"--redo", "page *", "--kind", "import", "-o", "table"}, 0, "1 job queued again"},
	} {
		code, stdout, stderr := n.run(t, append([]string{"job", "retry"}, tc.args...)...)
		if code != tc.code || !strings.Contains(stdout+stderr, tc.want) {
			t.Errorf("%q: got exit code %d and %q, want %d and %q", tc.args, code, stdout+stderr, tc.code, tc.want)
		}
	}

	for id, want := range map[string]string{first: "retry", second: "retry", other: "started"} {
		var list api.StepList
		n.send(t, "GET", "/v1/jobs/"+id+"/steps", "", &list)
		if last := list.Steps[len(list.Steps)-1]; last.Type != want {
			t.Errorf("the chain of %s ends with %+v, want the type %s", list.Steps[0].Name, last, want)
		}
	}
}
