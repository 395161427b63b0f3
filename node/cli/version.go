package cli

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"workmanager/node"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/client"
)

func init() { // urfave/cli has no other hook for --version
	cli.VersionPrinter = func(c *cli.Context) {
		fmt.Fprintf(c.App.Writer, "%s version %s\n", c.App.Name, display.Version(node.Version(), client.Version))
	}
}

func versionCommand(ui *term.Terminal) *cli.Command {
	return &cli.Command{
		Name:   "version",
		Usage:  "print the version of this program",
		Flags:  []cli.Flag{term.ReportFlag()},
		Action: term.WithoutArgs(ui.Action(showVersion)),
	}
}

func showVersion(c *cli.Context, ui *term.Terminal) error {
	b := node.ReadBuild()
	if f := term.Format(c); f != term.FormatTable {
		return term.PrintJSON(ui.Stdout, f, b)
	}
	_, err := fmt.Fprintf(ui.Stdout, "workmanager %s, %s %s/%s, database schema %d, release %s\n", b.Version, b.Go, b.OS, b.Arch, b.Schema, b.Release)
	return err
}
