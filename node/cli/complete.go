package cli

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
)

const (
	// completeTimeout limits how long a press of Tab waits for a node.
	completeTimeout = 500 * time.Millisecond
	completeJobs    = 30
)

// completeCommands lists the top-level commands, including the subcommands of 'job'.
func completeCommands(c *cli.Context) {
	cli.DefaultAppComplete(c)
	if args := os.Args; len(args) > 2 && strings.HasPrefix(args[len(args)-2], "-") {
		return // a flag is being completed
	}
	for _, sub := range find(c.App.Commands, "job").Subcommands {
		fmt.Fprintln(c.App.Writer, strings.Join(sub.Names(), "\n"))
	}
}

// completeIDs prints the IDs of leased jobs, queued jobs and the newest results. Nothing is
// printed if no node responds within completeTimeout.
func (p *program) completeIDs(c *cli.Context) {
	if args := os.Args; len(args) > 2 && strings.HasPrefix(args[len(args)-2], "-") {
		cli.DefaultCompleteWithFlags(c.Command)(c)
		return
	}
	ctx, cancel := context.WithTimeout(c.Context, completeTimeout)
	defer cancel()
	cl := p.client(c)
	cl.Rounds = 1
	defer cl.Close()
	for _, state := range []jobs.State{jobs.StateLeased, jobs.StateQueued} {
		list, err := cl.Jobs(ctx, jobs.ListQuery{State: state, Limit: completeJobs})
		if err != nil {
			return // the shell offers files
		}
		for _, v := range list.Jobs {
			fmt.Fprintln(p.stdout, v.ID)
		}
	}
	results, err := cl.Pull(ctx, completeJobs)
	if err != nil {
		return
	}
	for _, r := range results {
		fmt.Fprintln(p.stdout, r.ID)
	}
}
