package cli

import (
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/run/own/private"
	"workmanager/web/client"
)

// setEnvVariable assigns a flag's environment variable. A list flag keeps a variable that is already set.
func setEnvVariable(f cli.Flag) {
	variable := []string{"WORKMANAGER_" + strings.ToUpper(strings.ReplaceAll(f.Names()[0], "-", "_"))}
	switch f := f.(type) {
	case *cli.BoolFlag:
		f.EnvVars = variable
	case *cli.StringFlag:
		f.EnvVars = variable
	case *cli.StringSliceFlag:
		if f.EnvVars == nil {
			f.EnvVars = variable
		}
	case *cli.GenericFlag:
		f.EnvVars = variable
	default:
		panic(fmt.Sprintf("cli: flag %s has unsupported type %T", f.Names()[0], f))
	}
}

// Groups of flags in the help.
const (
	groupClient     = "NODE AND OUTPUT"
	groupProgress   = "PROGRESS"
	groupLimits     = "LIMITS"
	groupPair       = "PAIR"
	groupKeys       = "KEYS"
	groupProgramJob = "PROGRAM JOBS"
	groupKindLimit  = "LIMIT OF A KIND"

	// defaultGossip is the default gossip address, used only if the port is free.
	defaultGossip = "127.0.0.1:7946"
	groupLog      = "LOG"
)

const defaultNode = "http://127.0.0.1:5000"

func nodeFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name: "node", Usage: "`URL` of a node; give both nodes of a pair for failover", Category: groupClient,
		Value: cli.NewStringSlice(defaultNode),
	}
}

// isClientCommand reports whether a command is a client of nodes.
func isClientCommand(c *cli.Command) bool {
	return slices.ContainsFunc(c.Flags, func(f cli.Flag) bool {
		s, ok := f.(*cli.StringSliceFlag)
		return ok && s.Name == "node" && s.Category == groupClient
	})
}

// credentialFlags are for nodes that require authentication.
func credentialFlags() []cli.Flag {
	return []cli.Flag{
		&cli.GenericFlag{Name: "token", Usage: "authenticate with `TOKEN`, or read it from @FILE; the environment variable hides it from other users", Category: groupClient, Value: &secret{}, DefaultText: "none"},
		&cli.StringFlag{Name: "ca", Usage: "verify https nodes with the CA certificate in `FILE` (ca.crt)", Category: groupClient},
	}
}

func progressFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "no-progress", Usage: "disable progress bars; implied if CI is set", Category: groupProgress, DisableDefaultText: true},
		&cli.DurationFlag{Name: "progress", Usage: "without progress bars, print a progress line every `INTERVAL`", Value: 30 * time.Second, Category: groupProgress},
	}
}

func timeoutFlag() cli.Flag {
	return &cli.DurationFlag{Name: "timeout", Usage: "exit with code 7 after `DURATION`; the jobs keep running; 0 disables the timeout", DefaultText: "none"}
}

func iterationsFlag() cli.Flag {
	return &cli.GenericFlag{Name: "iterations", Aliases: []string{"n"}, Usage: "apply SHA-512 `N` times", Value: &iterationsValue{}}
}

func iterationsOf(c *cli.Context) (uint64, error) {
	n := c.Generic("iterations").(*iterationsValue).n
	if n == 0 {
		return 0, usagef("--iterations N (or -n N) is required: the number of SHA-512 iterations, 1 to %d", uint64(jobs.MaxIterations))
	}
	return n, nil
}

// client returns the client for the nodes that --node names.
func (p *program) client(c *cli.Context) *client.Client {
	if isPrivateNodeSelected(c) {
		dir, _ := private.StateDir() // checkNodeFlag has reported the error
		return p.privateNode(c, dir).Client()
	}
	return clientOf(c, c.StringSlice("node"))
}

func clientOf(c *cli.Context, urls []string) *client.Client {
	token := c.Generic("token").(*secret)
	return &client.Client{URLs: urls, Token: token.text, RenewToken: token.renew(), CAFile: c.String("ca"), CACopy: caCopy(c)}
}

// programClient is like client, but omits nodes whose release lacks program jobs.
func (p *program) programClient(c *cli.Context) (*client.Client, error) {
	all := p.client(c)
	defer all.Close()
	urls, err := all.ProgramNodes(c.Context)
	return clientOf(c, urls), err
}

// caCopy returns the certificate in caDataVariable as PEM. It returns nil if there is none, or
// if --ca names another file than the environment.
func caCopy(c *cli.Context) []byte {
	der, err := base64.StdEncoding.DecodeString(os.Getenv(caDataVariable))
	if err != nil || len(der) == 0 || c.String("ca") != os.Getenv(envPrefix+"CA") {
		return nil
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// withoutArgs returns an action that rejects arguments and otherwise calls action.
func withoutArgs(action cli.ActionFunc) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := noArgs(c); err != nil {
			return err
		}
		return action(c)
	}
}

// noArgs rejects arguments of commands that take none.
func noArgs(c *cli.Context) error {
	if c.Args().Present() {
		return usagef("%s takes no arguments, got %q", c.Command.FullName(), c.Args().First())
	}
	return nil
}
