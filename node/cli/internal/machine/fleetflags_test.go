package machine

import (
	"testing"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
	"workmanager/node/service/fleet"
)

func TestFleetFlags_zeroDiffersFromUnset(t *testing.T) {
	t.Setenv("WORKMANAGER_MAX_LAUNCHES_PER_HOUR", "0")
	for name, tc := range map[string]struct {
		args []string
		want fleet.Config
	}{
		"not_given": {nil, fleet.Config{LaunchesPerHour: fleet.Nothing}},
		"zero":      {[]string{"--max-workers", "0", "--budget-per-day=0"}, fleet.Config{MaxWorkers: fleet.Nothing, LaunchesPerHour: fleet.Nothing, BudgetPerDay: fleet.Nothing}},
		"others":    {[]string{"--max-workers", "3", "--budget-per-day=0.5", "--max-launches-per-hour", "7"}, fleet.Config{MaxWorkers: 3, LaunchesPerHour: 7, BudgetPerDay: 0.5}},
	} {
		app := new(cli.App)
		for _, f := range NodeCommand(new(term.Terminal), nil).Flags {
			f = term.WithStrictValue(f)
			term.SetEnvVariable(f)
			app.Flags = append(app.Flags, f)
		}
		var got fleet.Config
		app.Action = func(c *cli.Context) error { got = fleetConfig(c); return nil }
		if err := app.Run(append([]string{"node"}, tc.args...)); err != nil {
			t.Fatal(err)
		}
		if got.MaxWorkers != tc.want.MaxWorkers || got.LaunchesPerHour != tc.want.LaunchesPerHour || got.BudgetPerDay != tc.want.BudgetPerDay {
			t.Errorf("%s: %+v, want %+v", name, got, tc.want)
		}
	}
}
