package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/jobstest/tier"
	"workmanager/node/cli/internal/term"
)

func TestPrivateNode_worksInEveryCommand(t *testing.T) {
	tier.Long(t)
	t.Chdir(t.TempDir())
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	t.Setenv("WORKMANAGER_TOKEN", "of-another-node")
	if err := os.WriteFile("f", []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	if code, _, stderr := runLine(t, "enqueue f -n 5 --wait --timeout 30s --node @own"); code != 0 {
		t.Fatalf("enqueue: exit code %d: %s", code, stderr)
	}
	_, id, _ := runLine(t, "job ls -o id --node @own")
	const unknownID = "0193a2c4-7e21-7c3e-9b1a-5d2f60c4e801"
	type outcome struct {
		args string
		code int
		want string
	}
	outcomes := map[string]outcome{
		"enqueue":     {"f -n 6 -o id", 0, "worker --node @own"},
		"worker":      {"--cores 1 --idle-timeout 100ms", 0, ""},
		"run":         {"f -- cat", 0, "data"},
		"pull":        {"--top 1", 0, ""},
		"results":     {},
		"verify":      {id + " f", 0, ""},
		"status":      {"", 0, "own"},
		"doctor":      {"-o table", 0, "node own keeps"},
		"job ls":      {},
		"job get":     {id, 0, "completed"},
		"job wait":    {id, 0, ""},
		"job explain": {id, 0, ""},
		"job receipt": {id, 0, ""},
		"job cancel":  {unknownID, term.ExitNotFound, ""},
		"job retry":   {unknownID, term.ExitNotFound, ""},
		"job output":  {unknownID, term.ExitNotFound, ""},
		"job input":   {unknownID, term.ExitNotFound, ""},
		"job stderr":  {unknownID, term.ExitNotFound, ""},
		"job logs":    {unknownID, term.ExitNotFound, ""},

		"job answer":     {unknownID + " approval true", term.ExitNotFound, ""},
		"job reschedule": {unknownID, term.ExitNotFound, ""},
		"queue pause":    {"-o table", 0, "PAUSED"}, "queue resume": {"-o table", 0, "Nothing is paused"},
		"queue limit":   {"--kind k --concurrency 3 -o json", 0, "3"},
		"quarantine ls": {}, "quarantine add": {"w1", 0, ""}, "quarantine lift": {"w1", 0, ""},
		"schedule set": {"x --cron @daily --kind k", term.ExitUsage, "private node"}, "schedule ls": {}, "schedule rm": {"x", term.ExitNotFound, "no schedule"},
		"schedule run": {"x", term.ExitNotFound, "no schedule"},
		"program ls":   {}, "program add": {"x /bin/sh", term.ExitUsage, "private node"}, "program rm": {"x", term.ExitUsage, "private node"},
		"fleet ls": {}, "fleet explain": {}, "fleet drain": {"i-1", term.ExitNotFound, "no fleet"}, "fleet terminate": {"i-1", term.ExitNotFound, "no fleet"},
		"fleet pause": {"", term.ExitNotFound, "no fleet"}, "fleet resume": {"", term.ExitNotFound, "no fleet"},
	}
	check := func(line string, o outcome) {
		if code, stdout, stderr := runLine(t, line+" "+o.args); code != o.code || !strings.Contains(stdout+stderr, o.want) {
			t.Errorf("%s %s: exit code %d, want %d and %q in:\n%s%s", line, o.args, code, o.code, o.want, stdout, stderr)
		}
	}
	walk(testApp().Commands, "", func(name string, c *cli.Command) {
		if o, ok := outcomes[name]; ok {
			check(name+" --node @own", o)
		} else if term.IsClientCommand(c) {
			t.Errorf("%s takes --node but has no case in this test", name)
		}
	})
	t.Setenv("WORKMANAGER_NODE", "@own")
	check("worker --cores 1 --idle-timeout 1s", outcome{}) // computes the job of enqueue
	check("status --check", outcome{"", 0, "node own"})
	check("worker --programs", outcome{"", term.ExitUsage, "the private node has none"})
	check("status --node @mine", outcome{"", term.ExitUsage, "@own alone"})
	check("status --node @own --node 127.0.0.1:1", outcome{"", term.ExitUsage, "@own alone"})
}
