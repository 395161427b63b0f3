package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/agent"
	"workmanager/web/client"
)

// kindCommands collects the values of --kind.
type kindCommands struct{ list []agent.Kind }

// Set adds NAME=COMMAND or NAME.
func (v *kindCommands) Set(s string) error {
	kind, line, found := strings.Cut(s, "=")
	if err := jobs.CheckKind("flag", kind); err != nil {
		return fmt.Errorf("invalid kind in %q: %w", jobs.Clip(s), err)
	}
	if strings.TrimSpace(line) == "" && found {
		return fmt.Errorf("%q has no command; use %s='COMMAND', which reads the input from stdin, or just %s to run the program of that name", jobs.Clip(s), kind, kind)
	}
	if slices.ContainsFunc(v.list, func(k agent.Kind) bool { return k.Name == kind }) {
		return fmt.Errorf("duplicate kind %s", kind)
	}
	v.list = append(v.list, agent.Kind{Name: kind, Command: line})
	return nil
}

// String returns the first kind in the form that Set accepts.
func (v *kindCommands) String() string {
	if len(v.list) == 0 {
		return ""
	}
	if v.list[0].Command == "" {
		return v.list[0].Name
	}
	return v.list[0].Name + "=" + v.list[0].Command
}

func kindFlag() cli.Flag {
	return &cli.GenericFlag{Name: "kind", Value: &kindCommands{}, DefaultText: "hash jobs",
		Usage: "run program jobs instead of hash jobs: `NAME=COMMAND` runs COMMAND in a shell for each NAME job, from stdin to stdout; NAME alone runs that program with the arguments of your own jobs, if the node requires tokens; may be repeated"}
}

// workerKinds returns the kinds selected by --kind and --programs, or nil for a hash worker.
func workerKinds(c *cli.Context) ([]agent.Kind, error) {
	kinds := c.Generic("kind").(*kindCommands).list
	if c.Bool("registered") && (len(kinds) > 0 || c.Bool("programs")) {
		return nil, usagef("--registered cannot be used with --kind or --programs; start a separate worker for those jobs")
	}
	if c.Bool("programs") {
		if len(kinds) > 0 {
			return nil, usagef("--programs cannot be used with --kind: it already runs every kind")
		}
		kinds = []agent.Kind{{}}
	}
	if c.Bool("ec2") && len(kinds) > 0 {
		return nil, usagef("--ec2 cannot be used with --kind or --programs: an instance runs registered programs only, since other programs could impersonate it")
	}
	return kinds, nil
}

// requireTokens returns an error if a node accepts requests without a token, because any caller
// could then choose what this worker runs. Unreachable nodes are skipped: a node without tokens
// also refuses to lease such jobs.
func requireTokens(ctx context.Context, cl *client.Client) error {
	var authErr error
	for _, url := range cl.URLs {
		anonymous := &client.Client{URLs: []string{url}, CAFile: cl.CAFile, CACopy: cl.CACopy, Rounds: 1}
		_, err := anonymous.Status(ctx)
		anonymous.Close()
		if err == nil {
			return &failure{exit: exitUsage, code: "usage", hint: "start the node with --keys, or give the worker a fixed command: --kind NAME='COMMAND'",
				err: fmt.Errorf("node %s requires no tokens, so any caller could choose what this worker runs", url)}
		}
		if jobs.CodeOf(err) == jobs.CodeAuth {
			authErr = err
		}
	}
	if cl.Token == "" {
		return authErr
	}
	return nil
}
