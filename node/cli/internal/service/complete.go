package service

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
)

const (
	// completionTimeout limits how long a press of Tab waits for a node.
	completionTimeout = 500 * time.Millisecond
	maxCompletionJobs = 30
)

func completeIDs(ui *term.Terminal, private PrivateNode) cli.BashCompleteFunc {
	return func(c *cli.Context) { printRecentIDs(c, ui, private) }
}

// printRecentIDs prints the IDs of leased jobs, queued jobs and the newest results. Nothing is
// printed if no node responds within completionTimeout.
func printRecentIDs(c *cli.Context, ui *term.Terminal, private PrivateNode) {
	if args := os.Args; len(args) > 2 && strings.HasPrefix(args[len(args)-2], "-") {
		cli.DefaultCompleteWithFlags(c.Command)(c)
		return
	}
	ctx, cancel := context.WithTimeout(c.Context, completionTimeout)
	defer cancel()
	cl := term.SelectedClient(c, private)
	cl.Rounds = 1
	defer cl.Close()
	for _, state := range []jobs.State{jobs.StateLeased, jobs.StateQueued} {
		list, err := cl.Jobs(ctx, jobs.ListQuery{State: state, Limit: maxCompletionJobs})
		if err != nil {
			return // the shell falls back to file names
		}
		for _, v := range list.Jobs {
			fmt.Fprintln(ui.Stdout, v.ID)
		}
	}
	results, err := cl.Pull(ctx, maxCompletionJobs)
	if err != nil {
		return
	}
	for _, r := range results {
		fmt.Fprintln(ui.Stdout, r.ID)
	}
}
