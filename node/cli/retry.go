package cli

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/web/client"
)

const (
	retriers   = 32 // jobs that are retried at once: they share commits
	toldSkips  = 10 // jobs that are named with why they were skipped
	failedFlag = "failed"
	errorFlag  = "error"
)

func (p *program) retryCommand(formats []cli.Flag) *cli.Command {
	return &cli.Command{
		Name: "retry", Usage: "try failed jobs again", ArgsUsage: "ID...|-",
		Description: "The job is queued again under its ID: clients that wait for it keep waiting, and it\n" +
			"resumes from its last kept checkpoint, if it has any. Cancelled jobs cannot be retried:\n" +
			"submit them again.\n\n" +
			"   workmanager job retry --failed\n" +
			"   workmanager job retry --error 'workers lost'\n\n" +
			"These two print the number of jobs; -o id prints their IDs.",
		Flags: append([]cli.Flag{
			&cli.BoolFlag{Name: failedFlag, Usage: "every failed job", DisableDefaultText: true},
			&cli.StringFlag{Name: errorFlag, Usage: "every failed job whose error contains `TEXT`"},
			&cli.StringFlag{Name: "kind", Usage: "of these, only jobs of the kind `NAME`", DefaultText: "any"},
		}, formats...),
		BashComplete: p.completeIDs,
		Action:       p.jobRetry,
	}
}

func (p *program) jobRetry(c *cli.Context) error {
	all := c.Bool(failedFlag) || c.IsSet(errorFlag)
	cl, done := p.anyClient(c)
	defer done()
	f := format(c)
	r := &retrying{p: p, cl: cl, all: all, keep: !all || f == formatID || f == formatJSONL, views: map[int]jobs.View{}}
	var err error
	switch {
	case all && c.Args().Present():
		return usagef("job retry takes job IDs, or --failed or --error, not both")
	case c.IsSet("kind") && !all:
		return usagef("--kind narrows --failed or --error: give one of them")
	case all:
		err = r.run(c.Context, func(give func(jobs.ID) bool) error {
			return eachFailed(c.Context, cl, c.String(errorFlag), c.String("kind"), give)
		})
	default:
		ids, wrong := p.readIDs(c)
		if wrong != nil {
			return wrong
		}
		err = r.run(c.Context, func(give func(jobs.ID) bool) error {
			for _, id := range ids {
				if !give(id) {
					break
				}
			}
			return nil
		})
		if err == nil {
			err = r.skip
		}
	}
	if perr := r.print(f); perr != nil && err == nil {
		err = perr
	}
	return err
}

// eachFailed gives the failed jobs whose error has text in it, of a kind unless that is "",
// page by page, until give returns false.
func eachFailed(ctx context.Context, cl *client.Client, text, kind string, give func(jobs.ID) bool) error {
	q := jobs.ListQuery{State: jobs.StateFailed, Limit: listPage}
	for {
		page, err := cl.Jobs(ctx, q)
		if err != nil {
			return err
		}
		for _, v := range page.Jobs {
			if !v.Purged && (kind == "" || v.Kind == kind) && strings.Contains(strings.ToLower(v.Err), strings.ToLower(text)) && !give(v.ID) {
				return nil
			}
		}
		if q.After = page.Cursor; !page.More {
			return nil
		}
	}
}

// retrying retries many jobs, some at a time.
type retrying struct {
	p    *program
	cl   *client.Client
	all  bool // they were not named one by one
	keep bool // the jobs, to print them

	mu      sync.Mutex        // guards the rest
	views   map[int]jobs.View // as they are after, by their places
	done    int64
	skipped int64
	skip    error // why the first was
}

// run retries what jobs gives. It stops at the first error that is not a job's own.
func (r *retrying) run(ctx context.Context, each func(give func(jobs.ID) bool) error) error {
	type item struct {
		i  int
		id jobs.ID
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	next := make(chan item)
	var all sync.WaitGroup
	for range retriers {
		all.Go(func() {
			for it := range next {
				v, err := r.cl.Retry(ctx, it.id, jobs.AckDefault)
				if err = r.note(it.i, v, err); err != nil {
					cancel(err)
					return
				}
			}
		})
	}
	n := 0
	err := each(func(id jobs.ID) bool {
		select {
		case next <- item{n, id}:
			n++
			return true
		case <-ctx.Done():
			return false
		}
	})
	close(next)
	all.Wait()
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil && r.done > 0 {
		return fmt.Errorf("%w; %s queued again before that: run the command again for the rest", err, jobs.Plural(r.done, "job"))
	}
	return err
}

// note records the outcome of one job, and returns an error that concerns all.
func (r *retrying) note(i int, v jobs.View, err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch code := jobs.CodeOf(err); {
	case err == nil:
		r.done++
		if r.keep {
			r.views[i] = v
		}
	case code == jobs.CodeNotFailed || code == jobs.CodeNotFound:
		r.skipped++
		switch {
		case r.skip == nil && !r.all: // the command ends with it
			r.skip = err
		case r.skipped <= toldSkips:
			r.p.say("skipped: %v", err)
		}
	default:
		return err
	}
	return nil
}

func (r *retrying) print(f string) error {
	if r.skipped > toldSkips {
		r.p.say("skipped: %s more", jobs.Plural(r.skipped-toldSkips, "job"))
	}
	list := jobs.List{}
	for i := 0; len(list.Jobs) < len(r.views); i++ {
		if v, there := r.views[i]; there {
			list.Jobs = append(list.Jobs, v)
		}
	}
	switch {
	case r.all && f == formatTable:
		_, err := fmt.Fprintf(r.p.stdout, "%s queued again\n", jobs.Plural(r.done, "job"))
		return err
	case r.all && f == formatJSON:
		return r.p.printJSON(f, map[string]int64{"retried": r.done, "skipped": r.skipped})
	case len(list.Jobs) == 1 && f == formatTable:
		return r.p.printJob(list.Jobs[0])
	case len(list.Jobs) == 0 && !r.all:
		return nil
	}
	if err := r.p.printJobs(f, list); err != nil {
		return err
	}
	ended := int64(0)
	for i := range list.Jobs {
		if list.Jobs[i].Ended() {
			ended++
		}
	}
	if ended > 0 {
		r.p.say("%s retried before, and completed since", jobs.Plural(ended, "job"))
	}
	if ended == 0 || r.done > ended {
		r.p.say("%s queued again", jobs.Plural(r.done-ended, "job"))
	}
	return nil
}
