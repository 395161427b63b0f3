package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
)

// saveSteps appends steps to a job that has none. Each is a type, a space and a name.
func (n liveNode) saveSteps(t *testing.T, job string, steps ...string) {
	t.Helper()
	query := url.Values{}
	for _, step := range steps {
		stepType, name, _ := strings.Cut(step, " ")
		query.Set("type", stepType)
		query.Set("name", name)
		value := `"value"`
		if strings.HasPrefix(step, "started step ") {
			value = "null" // marks a failure as final
		}

		var saved api.Saved
		n.send(t, "POST", "/v1/jobs/"+job+"/steps?"+query.Encode(), value, &saved)
		query.Set("after", saved.ID)
	}
}

// submitWaiting returns a new job that is snoozed with the given wait.
func (n liveNode) submitWaiting(t *testing.T, wait string) string {
	t.Helper()
	var job api.Job
	n.send(t, "POST", "/v1/jobs", `{"kind":"agent"}`, &job)
	n.suspendNext(t, "agent", wait)
	return job.ID
}

// suspendNext leases the next job of a kind, which has never run, and snoozes it with the given wait.
func (n liveNode) suspendNext(t *testing.T, kind, wait string) {
	t.Helper()
	header, _ := n.send(t, "POST", "/v1/work/"+kind+"?wait=25s", "", nil)
	n.send(t, "PUT", "/v1/jobs/"+header.Get(api.HeaderJob)+"/waits/1", wait, nil)
	n.send(t, "DELETE", "/v1/leases/"+header.Get(api.HeaderLease)+"?back=true&retry_after=24h", "", nil)
}

func TestJobGet_showsStepsChildrenAndParent(t *testing.T) {
	n := startLiveNode(t)
	parent := n.submitWaiting(t, `{"children":{"k":12}}`)

	var steps []string
	for i := range 111 {
		steps = append(steps, fmt.Sprint("json step page ", i))
	}
	n.saveSteps(t, parent, append(steps, "bytes own name", "failed step ship\x1b[2J", "started step ship", "retry retry", "started wait cool off", "json wait cool off",
		"started run plan", "children run plan", "started run research")...)

	var child api.Job
	for i := range 12 {
		line := fmt.Sprintf(`{"kind":"dig","name":"research/%d","key":"k/%[1]d","parent":%q}`, i, parent)
		n.send(t, "POST", "/v1/jobs", line, &child)
	}
	n.expect(t, "cancelled", "job", "cancel", child.ID)
	n.suspendNext(t, "dig", `{"children":{"k":1}}`)

	clock := regexp.MustCompile(`(\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d  `)
	for _, command := range []string{"get", "explain"} {
		n.expect(t, "waits for 12 children", "job", command, "-o", "table", parent)
		n.expect(t, "parent    "+parent, "job", command, "-o", "table", child.ID)

		_, stdout, _ := n.run(t, "job", command, "-o", "table", parent)
		got := strings.Join(strings.Fields(clock.ReplaceAllString(stdout, "| ")), " ")
		for _, want := range []string{
			"steps (100 earlier) | page 100: saved, 7 B: \"value\" | page 101:",
			`| own name: saved, 7 B: "value" | ship [2J: failed, 7 B: "value" | ship: failure became final | failures marked for a retry`,
			`| cool off: wait began | cool off: answered, 7 B: "value"`,
			"| plan: children started | plan: children ended | research: children started children 11 open, 1 cancelled",
			"dig research/0 waits for 1 child",
			"queued dig research/9 (2 more)",
		} {
			if !strings.Contains(got, want) {
				t.Errorf("job %s lacks %q:\n%s", command, want, stdout)
			}
		}
	}

	var completed api.Job
	n.send(t, "POST", "/v1/jobs", `{"kind":"short"}`, &completed)
	n.saveSteps(t, completed.ID, "json step plan")
	header, _ := n.send(t, "POST", "/v1/work/short?wait=25s", "", nil)
	n.send(t, "PUT", "/v1/leases/"+header.Get(api.HeaderLease), "", nil)
	n.expect(t, "plan: saved, 7 B\n          (values are deleted on completion; node --keep-inputs", "job", "get", "-o", "table", completed.ID)
}

func TestJobList_saysWhatEachJobWaitsFor(t *testing.T) {
	n := startLiveNode(t)
	for wait, want := range map[string]string{
		`{"answers":["approval\u001b"],"timeout":259200}`:    "waits for approval  until ",
		`{"answers":["rest"],"timeout":259200,"sleep":true}`: "sleeps until ",
	} {
		var job api.Job
		n.send(t, "GET", "/v1/jobs/"+n.submitWaiting(t, wait), "", &job)
		if job.WaitsFor.Until.Sub(job.CreatedAt) < 72*time.Hour {
			t.Errorf("the deadline %v is not in three days", job.WaitsFor.Until)
		}
		want += job.WaitsFor.Until.Local().Format(time.DateTime)
		n.expect(t, want, "job", "ls", "-o", "table")
		n.expect(t, want, "job", "get", "-o", "table", job.ID)
	}
}

func TestJobAnswer_wakesTheJobWithItsValue(t *testing.T) {
	n := startLiveNode(t)
	job := n.submitWaiting(t, `{"answers":["cool off"],"timeout":259200}`)

	const order = `{"order":12345678901234567890}`
	for _, tc := range []struct {
		args   []string
		stdin  string
		code   int
		stderr string
	}{
		{[]string{"cool off"}, "false", term.ExitUsage, "needs an ID, a name and JSON"},
		{[]string{"cool off", "no"}, "", term.ExitUsage, "is not JSON; examples: true, false"},
		{[]string{"cool off", "null"}, "", term.ExitUsage, "cannot be null"},
		{[]string{"cool off", "\"\xe9\""}, "", term.ExitUsage, "not valid UTF-8"},
		{[]string{"cool off", "-"}, "", term.ExitUsage, "is not JSON"},
		{[]string{"cool off", "-"}, "null\n", term.ExitUsage, "cannot be null"},
		{[]string{"cool off", "-"}, "\"caf\xe9\"", term.ExitUsage, "not valid UTF-8"},
		{[]string{"cool off", "-"}, "\xff\xfe1\x00", term.ExitUsage, "UTF-16"},
		{[]string{"cool off", "-"}, strings.Repeat("1", 1<<20+1), term.ExitUsage, "exceeds 1.0 MiB"},
		{[]string{"early", order}, "", 0, "is kept for a later wait; the job waits for cool off"},
		{[]string{"--", "-x", "-1"}, "", 0, "is kept for a later wait"},
		{[]string{"cool off", "-"}, "\uFEFFfalse\r\n", 0, ""},
		{[]string{"cool off", "true"}, "", term.ExitFailed, "another answer"},
	} {
		var log strings.Builder
		args := append([]string{"workmanager", "--node", string(n), "job", "answer", job}, tc.args...)
		code := Main(t.Context(), args, strings.NewReader(tc.stdin), io.Discard, &log)
		if stderr := log.String(); code != tc.code || !strings.Contains(stderr, tc.stderr) || tc.stderr == "" && stderr != "" {
			t.Errorf("%q with %.20q: got exit code %d and %q, want %d and %q", tc.args, tc.stdin, code, stderr, tc.code, tc.stderr)
		}
	}

	for name, want := range map[string]string{"early": order, "cool+off": "false"} {
		var got json.RawMessage
		n.send(t, "GET", "/v1/jobs/"+job+"/answer?name="+name, "", &got)
		if string(got) != want {
			t.Errorf("the answer %s is %s, want %s", name, got, want)
		}
	}
	if header, _ := n.send(t, "POST", "/v1/work/agent", "", nil); header.Get(api.HeaderJob) != job {
		t.Error("the answered job is not due")
	}
}
