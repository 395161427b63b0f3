package cli

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/url"
	"os/exec"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/jobs/jobstest/tier"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/units"
	"workmanager/web/api"
)

// liveNode is the address of a node that a test has started.
type liveNode string

func startLiveNode(t *testing.T) liveNode {
	t.Helper()
	addr := jobstest.ReserveAddr(t)
	cmd := exec.CommandContext(t.Context(), "workmanager", "node", "--listen", addr, "--gossip", "", "--data-dir", t.TempDir())
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // killed with the test's context
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if code, _, _ := liveNode(addr).run(t, "job", "ls"); code == 0 {
			return liveNode(addr)
		}
	}
	t.Fatal("the node did not start")
	return ""
}

// run runs a command in this process. Its callers cannot be parallel tests,
// because urfave/cli writes to its global help flag.
func (n liveNode) run(t *testing.T, args ...string) (code int, stdout, stderr string) {
	var out, log bytes.Buffer
	args = append([]string{"workmanager", "--node", string(n), "-o", "jsonl"}, args...)
	code = Main(t.Context(), args, strings.NewReader("input"), &out, &log)
	return code, out.String(), log.String()
}

// startByAPI submits a job with the parameter, and returns the job's start if the node accepts it.
func (n liveNode) startByAPI(t *testing.T, param, value string) (time.Time, bool) {
	t.Helper()
	resp, err := http.Post("http://"+string(n)+"/v1/kinds/k/jobs?"+param+"="+url.QueryEscape(value), "text/plain", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusUnprocessableEntity {
		return time.Time{}, false
	}
	var job api.Job
	if err := json.NewDecoder(resp.Body).Decode(&job); err != nil || job.RunAt == nil {
		t.Fatalf("%s=%q: status %d, %v", param, value, resp.StatusCode, err)
	}
	return *job.RunAt, true
}

// checkStart checks that enqueue and job reschedule start a job at want, or refuse the flag if isValid is false.
func (n liveNode) checkStart(t *testing.T, scheduled, flag, value string, want time.Time, isValid bool) {
	t.Helper()
	for _, command := range [][]string{{"enqueue", "--kind", "k", "-"}, {"job", "reschedule", scheduled}} {
		code, stdout, stderr := n.run(t, append(command, flag, value)...)
		if command[0] == "enqueue" && strings.HasPrefix(value, "-") { // a negative delay means now
			if code != 0 || strings.Contains(stdout, `"run_at"`) {
				t.Errorf("%s %s %q: exit code %d, want a job without a delay: %s%s", command, flag, value, code, stdout, stderr)
			}
			continue
		}
		if !isValid {
			if code != term.ExitUsage {
				t.Errorf("%s %s %q: exit code %d, want a usage error: %s", command, flag, value, code, stderr)
			}
			continue
		}
		var job api.Job
		err := json.Unmarshal([]byte(stdout), &job)
		if err != nil || job.RunAt == nil || job.RunAt.Sub(want).Abs() > 10*time.Minute {
			t.Errorf("%s %s %q: want a start at %v: %s%s", command, flag, value, want, stdout, stderr)
		}
	}
}

// durationSpellings are valid and invalid durations. The valid ones are at least an hour.
var durationSpellings = []string{
	"3600", " 7200 ", "3600.5", "+3600", "1e4", "0x1p12", "90m", "+2h", "1h30m", "1h 30m", "7d", "1.5d", "1d12h", "1d 12h", "1w", "1w2d",
	"", " ", "-3600", "-1h", "-1d", "NaN", "Inf", "1e99", "1,5h", "1h1d", "soon",
}

// timeSpellings returns valid and invalid spellings of a time on the given day.
func timeSpellings(day time.Time) []string {
	date := day.Format(time.DateOnly)
	all := []string{"", " ", date + "T25:00:00Z", `"` + date + `T09:00:00Z"`, " " + date + "T09:00Z "}
	for _, clock := range []string{"T09:30:15", "t09:30:15.25", " 09:30", "T9:30:15", "T09:30:15,5"} {
		for _, zone := range []string{"", "Z", "z", "+02:00", "-0530", "+02", " +0200", " 02:00"} {
			all = append(all, date+clock+zone)
		}
	}
	return all
}

func TestStartFlags_acceptWhatTheAPIOrTheLastReleaseAccepts(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	n := startLiveNode(t)
	_, stdout, _ := n.run(t, "enqueue", "--kind", "k", "--delay", "1h", "-")
	var scheduled api.Job
	if err := json.Unmarshal([]byte(stdout), &scheduled); err != nil {
		t.Fatal(err)
	}
	for _, value := range durationSpellings {
		want, isValid := n.startByAPI(t, "delay", value)
		if d, err := units.ParseDuration(value); err == nil {
			want, isValid = time.Now().Add(d), true
		}
		n.checkStart(t, scheduled.ID, "--delay", value, want, isValid)
	}
	for _, value := range timeSpellings(time.Now().AddDate(0, 0, 3)) {
		want, isValid := n.startByAPI(t, "run_at", value)
		if at, err := time.Parse(time.RFC3339, strings.ToUpper(strings.Replace(term.Unquote(value), " ", "T", 1))); err == nil {
			want, isValid = at, true
		}
		n.checkStart(t, scheduled.ID, "--run-at", value, want, isValid)
	}
}

func TestSinceFlag_acceptsTheDurationsAndTimesOfTheAPI(t *testing.T) {
	tier.Slow(t)
	jobstest.SkipIfRace(t)
	n := startLiveNode(t)
	n.run(t, "enqueue", "--kind", "recent", "-")
	check := func(since string, wantCode, wantJobs int) {
		t.Helper()
		code, stdout, stderr := n.run(t, "job", "ls", "--kind", "recent", "--since", since)
		if code != wantCode || strings.Count(stdout, "\n") != wantJobs {
			t.Errorf("--since %q: exit code %d, want %d and %d jobs: %s%s", since, code, wantCode, wantJobs, stdout, stderr)
		}
	}
	for _, value := range durationSpellings {
		if _, isValid := n.startByAPI(t, "delay", value); isValid {
			check(value, 0, 1)
		} else {
			check(value, term.ExitUsage, 0)
		}
	}
	past := timeSpellings(time.Now().AddDate(0, 0, -3))
	for i, future := range timeSpellings(time.Now().AddDate(0, 0, 3)) {
		_, isValid := n.startByAPI(t, "run_at", future)
		if _, err := time.Parse(time.RFC3339, strings.ReplaceAll(future, " ", "+")); isValid || err == nil {
			check(past[i], 0, 1)
			check(future, 0, 0)
		} else {
			check(past[i], term.ExitUsage, 0)
		}
	}
	for _, value := range []string{"2020-01-31", "65535d", "100000h"} {
		check(value, 0, 1)
	}
	for _, timeAsNumber := range []string{"1764158400", "20261126"} {
		check(timeAsNumber, term.ExitUsage, 0)
	}
}
