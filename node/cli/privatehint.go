package cli

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/run/own/private"
	"workmanager/web/api"
)

// privateHintTimeout bounds the wait for the private node. It ends before that node's first notice.
// A test raises the bound.
var privateHintTimeout = 900 * time.Millisecond

// privateHint returns a hint to repeat a command that found no job, with the private node. The hint is
// empty if the command has used that node, or if there are no private runs.
func (p *program) privateHint(c *cli.Context) string {
	if p.private != nil || !p.hasPrivateRuns(c) {
		return ""
	}
	var flags []string
	for _, f := range c.Command.Flags {
		name := f.Names()[0]
		switch {
		case !c.IsSet(name) || slices.Contains([]string{"node", "token", "ca", "after", "yes"}, name):
		case f.(cli.DocGenerationFlag).TakesValue():
			flags = append(flags, "--"+name, c.String(name))
		case c.Bool(name):
			flags = append(flags, "--"+name)
		}
	}
	args := c.Args().Slice()
	if slices.ContainsFunc(args, func(arg string) bool { return len(arg) > 1 && arg[0] == '-' }) {
		args = append([]string{"--"}, args...)
	}
	return "your local runs are at the private node: " + c.Command.HelpName + " " + shellLine(slices.Concat(flags, []string{"--node", privateAddress}, args)...)
}

// hasPrivateRuns reports whether the private node has a run, or is too busy to respond.
func (p *program) hasPrivateRuns(c *cli.Context) bool {
	dir, err := private.StateDir()
	if err != nil || !private.Exists(dir) {
		return false
	}
	if private.HasLocalRuns(dir) { // saves the start of the node, and the import
		return true
	}
	own := p.privateNode(c, dir)
	ctx, cancel := context.WithTimeout(c.Context, privateHintTimeout)
	defer cancel()
	if err := own.Start(ctx); err != nil {
		return errors.Is(err, context.DeadlineExceeded)
	}
	cl := own.Client()
	defer cl.Close()
	ctx, cancel = context.WithTimeout(c.Context, privateHintTimeout)
	defer cancel()
	list, err := cl.Runs(ctx, api.JobFilter{}, 1)
	return err != nil || len(list.Runs) > 0
}

// sayPrivateHint prints the privateHint, if any, of a command that succeeded without finding a job.
func (p *program) sayPrivateHint(c *cli.Context) {
	if hint := p.privateHint(c); hint != "" {
		p.say("hint: %s", hint)
	}
}

// withPrivateHint makes the commands report an unknown job with the privateHint, if any.
func (p *program) withPrivateHint(commands []*cli.Command) []*cli.Command {
	for _, command := range commands {
		action := command.Action
		command.Action = func(c *cli.Context) error {
			err := action(c)
			if jobs.CodeOf(err) != jobs.CodeNotFound && !errors.Is(err, errUnknownName) {
				return err
			}
			hint := p.privateHint(c)
			if hint == "" {
				return err
			}
			f := classify(c.Context, err)
			f.hint = hint
			return f
		}
	}
	return commands
}
