package tools

import (
	"reflect"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"workmanager/node/cli/internal/term"
	"workmanager/node/tools/sim"
)

func TestRepeatCommand_givesTheSameConfig(t *testing.T) {
	for _, want := range []sim.Config{{Seed: 7, Steps: 50}, {Seed: 9, Steps: 60, SQLite: true, Kinds: true}} {
		var got sim.Config
		command := SimulateCommand(new(term.Terminal))
		app := &cli.App{Commands: []*cli.Command{command}}
		command.Action = func(c *cli.Context) error { got = simConfig(c); return nil }
		line := repeatCommand(want)
		if err := app.Run(strings.Fields(line)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: config %+v, error %v; want %+v", line, got, err, want)
		}
	}
}
