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
	"workmanager/node/private"
	"workmanager/web/client"
)

// setTwin gives a flag its environment variable. A list may have one of its own.
func setTwin(f cli.Flag) {
	twin := []string{"WORKMANAGER_" + strings.ToUpper(strings.ReplaceAll(f.Names()[0], "-", "_"))}
	switch f := f.(type) {
	case *cli.BoolFlag:
		f.EnvVars = twin
	case *cli.StringFlag:
		f.EnvVars = twin
	case *cli.StringSliceFlag:
		if f.EnvVars == nil {
			f.EnvVars = twin
		}
	case *cli.GenericFlag:
		f.EnvVars = twin
	default:
		panic(fmt.Sprintf("cli: flag %s is of a kind that setTwin does not know", f.Names()[0]))
	}
}

// Groups of flags in the help.
const (
	groupClient   = "NODE AND OUTPUT"
	groupProgress = "PROGRESS"
	groupLimits   = "LIMITS"
	groupPair     = "PAIR"
	// groupElsewhere has the flags of run that are for workers of a node.
	groupElsewhere = "WORKERS ELSEWHERE"
	groupKeys      = "KEYS"

	// defaultGossip is where a node can be joined, if nothing else listens there.
	defaultGossip = "127.0.0.1:7946"
	groupLog      = "LOG"
)

const defaultNode = "http://127.0.0.1:5000"

func nodeFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name: "node", Usage: "`URL` of a node; give those of both nodes of a pair to fail over", Category: groupClient,
		Value: cli.NewStringSlice(defaultNode),
	}
}

// asksNode reports whether a command is a client of nodes.
func asksNode(c *cli.Command) bool {
	return slices.ContainsFunc(c.Flags, func(f cli.Flag) bool {
		s, ok := f.(*cli.StringSliceFlag)
		return ok && s.Name == "node" && s.Category == groupClient
	})
}

// credentialFlags are for nodes that require authentication.
func credentialFlags() []cli.Flag {
	return []cli.Flag{
		&cli.GenericFlag{Name: "token", Usage: "authenticate with `TOKEN`, or with the one in @FILE; other users cannot see it in the environment", Category: groupClient, Value: &secret{}, DefaultText: "none"},
		&cli.StringFlag{Name: "ca", Usage: "`FILE` with the certificate authority of the pair, ca.crt, for https URLs", Category: groupClient},
	}
}

func progressFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "no-progress", Usage: "show no progress bars, as with CI in the environment", Category: groupProgress, DisableDefaultText: true},
		&cli.DurationFlag{Name: "progress", Usage: "`INTERVAL` of the progress lines where there are no bars", Value: 30 * time.Second, Category: groupProgress},
	}
}

func timeoutFlag() cli.Flag {
	return &cli.DurationFlag{Name: "timeout", Usage: "give up after `DURATION` and exit 7; the node continues the job; 0 is never", DefaultText: "never"}
}

func iterationsFlag() cli.Flag {
	return &cli.GenericFlag{Name: "iterations", Aliases: []string{"n"}, Usage: "apply SHA-512 `N` times", Value: &count{}}
}

func iterationsOf(c *cli.Context) (uint64, error) {
	n := c.Generic("iterations").(*count).n
	if n == 0 {
		return 0, usagef("--iterations N (or -n N) is missing: how many times to apply SHA-512, 1 to %d", uint64(jobs.MaxIterations))
	}
	return n, nil
}

// client returns the client for the nodes that --node names.
func (p *program) client(c *cli.Context) *client.Client {
	if namesOwnNode(c) {
		dir, _ := private.StateDir() // checkOwnNode has reported the error
		return p.privateNode(c, dir).Client()
	}
	return clientOf(c, c.StringSlice("node"))
}

func clientOf(c *cli.Context, urls []string) *client.Client {
	token := c.Generic("token").(*secret)
	return &client.Client{URLs: urls, Token: token.text, RenewToken: token.renew(), CAFile: c.String("ca"), CACopy: caCopy(c)}
}

// programClient is client without the nodes whose release has no program jobs.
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
	if err != nil || len(der) == 0 || c.String("ca") != os.Getenv(twinPrefix+"CA") {
		return nil
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// noArgs rejects arguments of commands that take none.
func noArgs(c *cli.Context) error {
	if c.Args().Present() {
		return usagef("%s takes no arguments, got %q", c.Command.FullName(), c.Args().First())
	}
	return nil
}
