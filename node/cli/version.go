package cli

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"workmanager/node"
)

func init() { // urfave/cli has no other hook for --version
	cli.VersionPrinter = func(c *cli.Context) {
		fmt.Fprintf(c.App.Writer, "%s version %s\n", c.App.Name, node.FindVersion())
	}
}

func (p *program) versionCommand() *cli.Command {
	return &cli.Command{
		Name:   "version",
		Usage:  "print the version of this program",
		Flags:  []cli.Flag{reportFlag()},
		Action: withoutArgs(p.version),
	}
}

func (p *program) version(c *cli.Context) error {
	b := node.ReadBuild()
	if f := format(c); f != formatTable {
		return p.printJSON(f, b)
	}
	_, err := fmt.Fprintf(p.stdout, "workmanager %s, %s %s/%s, database schema %d\n", b.Version, b.Go, b.OS, b.Arch, b.Schema)
	return err
}
