package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/web/api"
	"workmanager/web/client"
)

const (
	retryConcurrency = 32 // concurrent requests; the node can commit several in one transaction
	maxSkipMessages  = 10 // the most skipped jobs to report individually; the rest are only counted
	failedFlag       = "failed"
	redoFlag         = "redo"
)

func retryCommand(ui *term.Terminal, private PrivateNode, formats []cli.Flag) *cli.Command {
	flags := []cli.Flag{
		&cli.StringFlag{Name: redoFlag, Usage: "also repeat the failed `STEP`, even if a later step may have compensated for it; * matches any text"},
		&cli.BoolFlag{Name: failedFlag, Usage: "select all failed jobs", Category: term.GroupFilter, DisableDefaultText: true},
	}
	return &cli.Command{
		Name: "retry", Usage: "retry failed jobs", ArgsUsage: "ID|NAME...|-",
		Description: "The job is queued again under the same ID, so clients that wait for it keep waiting. A\n" +
			"hash job resumes from its last kept checkpoint. Cancelled jobs cannot be retried; submit\n" +
			"them again.\n\n" +
			"   workmanager job retry --failed\n" +
			"   workmanager job retry --error 'workers lost'\n" +
			"   workmanager job retry --kind import --redo 'page *'\n\n" +
			"With a filter, retries all matching failed jobs and prints their number. It fails if\n" +
			"jobs match and none can be retried.",
		Flags:        slices.Concat(flags, actionFlags(), formats),
		BashComplete: completeIDs(ui, private),
		Action: func(c *cli.Context) error {
			redo := c.String(redoFlag)
			if redo == "" && c.IsSet(redoFlag) {
				return term.Usagef("--redo is empty; give the name of a failed step, or a pattern such as 'page *'")
			}
			return applyAction(c, ui, private, api.ActionRequest{Do: api.DoRetry, Redo: redo}, clientAction(ui, private, retryByID))
		},
	}
}

func retryByID(c *cli.Context, ui *term.Terminal, private PrivateNode) error {
	cl, done := clientOrPrivate(c, private)
	defer done()
	ids, err := readJobs(c, ui, cl, changeByIDOrName)
	if err != nil {
		return err
	}
	r := &retrier{ui: ui, cl: cl, redo: c.String(redoFlag), views: map[int]jobs.View{}}
	err = r.run(c.Context, ids)
	return cmp.Or(err, r.firstSkip, r.print(term.Format(c)))
}

// retrier retries many jobs concurrently and collects the results.
type retrier struct {
	ui   *term.Terminal
	cl   *client.Client
	redo string // the value of --redo

	mu        sync.Mutex        // guards the rest
	views     map[int]jobs.View // the retried jobs, by argument index
	done      int64             // the number of retried jobs
	skipped   int64
	firstSkip error // why the first job was skipped
}

// run retries the jobs. It stops at the first error that is not specific to one job.
func (r *retrier) run(ctx context.Context, ids []jobs.ID) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	found := make([]jobs.View, len(ids))
	retry := func(i int) {
		v, err := r.retry(ctx, ids[i], found[i])
		if err = r.record(i, v, err); err != nil {
			cancel(err)
		}
	}

	forEach(ctx, len(ids), retryConcurrency, func(i int) {
		var err error
		found[i], err = r.cl.Job(ctx, ids[i], 0)
		if errors.Is(err, client.ErrUnreachable) { // other errors are left for the retry to report
			cancel(err)
		} else if groupOf(found[i]) == "" {
			retry(i)
		}
	})

	// A retried job may start at once, so the older jobs of its group must be queued before it.
	groups := indexesByGroup(found)
	forEach(ctx, len(groups), retryConcurrency, func(g int) {
		for _, i := range groups[g] {
			if ctx.Err() == nil {
				retry(i)
			}
		}
	})

	err := context.Cause(ctx)
	if err != nil && r.done > 0 {
		return fmt.Errorf("%w; %s queued again before the error; run the command again for the rest", err, jobs.Plural(r.done, "job"))
	}
	return err
}

func groupOf(v jobs.View) string {
	if v.Task == nil {
		return ""
	}
	return v.Task.Group.Key
}

// indexesByGroup returns the indexes of each group's jobs, oldest first.
func indexesByGroup(views []jobs.View) [][]int {
	groups := map[string][]int{}
	for i, v := range views {
		if key := groupOf(v); key != "" {
			groups[key] = append(groups[key], i)
		}
	}
	for _, indexes := range groups {
		slices.SortStableFunc(indexes, func(i, j int) int { return views[i].CreatedAt.Compare(views[j].CreatedAt) })
	}
	return slices.Collect(maps.Values(groups))
}

// retry reopens a job, unless the job's files are only on the machine of a "workmanager run". No worker
// could take such a job. The node cannot reject the retry, because the run retries its own jobs with the same request.
func (r *retrier) retry(ctx context.Context, id jobs.ID, v jobs.View) (jobs.View, error) {
	if v.Rank == jobs.Failed && v.Task != nil && v.Task.IsLocalOnly() {
		return v, jobs.ErrLocalOnly(id)
	}
	if r.redo != "" {
		return r.cl.Redo(ctx, id, r.redo, jobs.AckDefault)
	}
	return r.cl.Retry(ctx, id, jobs.AckDefault)
}

// record stores the outcome for one job. It returns err if all retries should stop.
func (r *retrier) record(i int, v jobs.View, err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch code := jobs.CodeOf(err); {
	case err == nil:
		r.done++
		r.views[i] = v
	case code == jobs.CodeNotFailed, code == jobs.CodeNotFound, code == jobs.CodeConflict:
		r.skipped++
		switch {
		case r.firstSkip == nil: // reported as the command's error
			r.firstSkip = err
		case r.skipped <= maxSkipMessages:
			r.ui.Say("skipped: %v", err)
		}
	default:
		return err
	}
	return nil
}

func (r *retrier) print(f string) error {
	if r.skipped > maxSkipMessages {
		r.ui.Say("skipped: %s more", jobs.Plural(r.skipped-maxSkipMessages, "job"))
	}

	list := jobs.List{}
	for i := 0; len(list.Jobs) < len(r.views); i++ {
		if v, ok := r.views[i]; ok {
			list.Jobs = append(list.Jobs, v)
		}
	}

	switch {
	case len(list.Jobs) == 1 && f == term.FormatTable:
		return printJob(r.ui.Stdout, list.Jobs[0], api.JobDetails{}, "")
	case len(list.Jobs) == 0:
		return nil
	}
	if err := printJobs(r.ui.Stdout, f, list); err != nil {
		return err
	}

	ended := int64(0)
	for i := range list.Jobs {
		if list.Jobs[i].Ended() {
			ended++
		}
	}
	if ended > 0 {
		r.ui.Say("%s already retried and completed", jobs.Plural(ended, "job"))
	}
	if ended == 0 || r.done > ended {
		r.ui.Say("%s queued again", jobs.Plural(r.done-ended, "job"))
	}
	return nil
}
