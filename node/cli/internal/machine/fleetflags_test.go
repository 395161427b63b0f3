package machine

import (
	"testing"

	"github.com/urfave/cli/v2"

	"workmanager/node"
	"workmanager/node/cli/internal/term"
)

func TestFleetFlags_zeroDiffersFromUnset(t *testing.T) {
	t.Setenv("WORKMANAGER_MAX_LAUNCHES_PER_HOUR", "0")
	for name, tc := range map[string]struct {
		args []string
		want node.Fleet
	}{
		"not_given": {nil, node.Fleet{LaunchesPerHour: node.Nothing}},
		"zero":      {[]string{"--max-workers", "0", "--budget-per-day=0"}, node.Fleet{MaxWorkers: node.Nothing, LaunchesPerHour: node.Nothing, BudgetPerDay: node.Nothing}},
		"others":    {[]string{"--max-workers", "3", "--budget-per-day=0.5", "--max-launches-per-hour", "7"}, node.Fleet{MaxWorkers: 3, LaunchesPerHour: 7, BudgetPerDay: 0.5}},
	} {
		app := new(cli.App)
		for _, f := range NodeCommand(new(term.Terminal), nil).Flags {
			f = term.WithStrictValue(f)
			term.SetEnvVariable(f)
			app.Flags = append(app.Flags, f)
		}
		var got node.Fleet
		app.Action = func(c *cli.Context) error { got = fleetConfig(c); return nil }
		if err := app.Run(append([]string{"node"}, tc.args...)); err != nil {
			t.Fatal(err)
		}
		if got.MaxWorkers != tc.want.MaxWorkers || got.LaunchesPerHour != tc.want.LaunchesPerHour || got.BudgetPerDay != tc.want.BudgetPerDay {
			t.Errorf("%s: %+v, want %+v", name, got, tc.want)
		}
	}
}
