package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"workmanager/jobs/jobstest"
	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
)

// forEachFilter calls f for each flag that is in the group of filters, or has the name of a filter of the API.
// A new flag with such a name counts as a filter until it is listed here.
func forEachFilter(f func(command, flag string)) {
	notFilters := []string{
		"enqueue --kind", "enqueue --group", "enqueue --label", "enqueue --name", "run --kind", "run --label",
		"schedule set --kind", "schedule set --label", "worker --kind", "worker --name", "node --name", "token create --name",
	}
	params := new(api.JobFilter).Params()
	walk(testApp().Commands, "", func(command string, c *cli.Command) {
		for _, flag := range c.Flags {
			name := flag.Names()[0]
			looksLikeFilter := term.IsFilterFlag(flag) || params[name] != nil
			if looksLikeFilter && kindOf(flag) == valueFlag && !slices.Contains(notFilters, command+" --"+name) {
				f(command, "--"+name)
			}
		}
	})
}

func TestFilterFlag_repeatedWithAnotherValueIsRefused(t *testing.T) {
	jobstest.SkipIfRace(t)
	dead := jobstest.ReserveAddr(t)
	forEachFilter(func(command, flag string) {
		for _, line := range []string{"COMMAND FLAG a FLAG b", "COMMAND FLAG=a FLAG a FLAG=b", "FLAG a COMMAND FLAG b"} {
			line = strings.NewReplacer("COMMAND", command, "FLAG", flag).Replace(line)
			code, _, stderr := runLine(t, line+" --node "+dead)
			if code != term.ExitUsage || !strings.Contains(stderr, flag+" is given twice") {
				t.Fatalf("%s: exit code %d: %s", line, code, stderr)
			}
		}
		same := strings.Fields("workmanager " + command + " " + flag + " a " + flag + "=a")
		if _, err := reorderArgs(testApp(), same); err != nil {
			t.Errorf("%q: %v", same, err)
		}
	})
}

func TestFilterFlag_emptyValueIsRefused(t *testing.T) {
	dead := jobstest.ReserveAddr(t)
	selectOne := []string{"schedule set", "schedule run", "schedule rm", "queue limit"} // an empty value selects nothing more
	forEachFilter(func(command, flag string) {
		if slices.Contains(selectOne, command) {
			return
		}
		code, _, stderr := runLine(t, command+" "+flag+"= --node "+dead)
		if code != term.ExitUsage || !strings.Contains(stderr, flag+" is empty") {
			t.Errorf("%s %s=: exit code %d: %s", command, flag, code, stderr)
		}
	})
}
