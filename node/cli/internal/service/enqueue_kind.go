package service

import (
	"context"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/cli/internal/term"
	"workmanager/node/internal/display"
	"workmanager/web/client"
)

// programJobFlags are the flags of "enqueue --kind". They have no environment variables.
func programJobFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "kind", Usage: "submit program jobs of the kind `NAME`, each with a file as its input", DefaultText: "hash jobs", Category: term.GroupProgramJob},
		&cli.GenericFlag{Name: "delay", Usage: "start no earlier than `DURATION` from now, in seconds or with a unit; at most 366d", Value: &delayValue{allowsNegative: true}, DefaultText: "none", Category: term.GroupProgramJob},
		&cli.StringFlag{Name: "run-at", Usage: "start no earlier than `TIME`, such as 2030-01-31T09:00:00Z", Category: term.GroupProgramJob},
		&cli.StringFlag{Name: "group", Usage: "run the jobs of the group `KEY` one at a time, in order", DefaultText: "none", Category: term.GroupProgramJob},
		&cli.BoolFlag{Name: "unique", Usage: "replace the waiting unique job of the group and kind; with --delay, a debounce", DisableDefaultText: true, Category: term.GroupProgramJob},
		&cli.BoolFlag{Name: "parallel", Usage: "run at once, and make the other jobs of the group wait", DisableDefaultText: true, Category: term.GroupProgramJob},
		&cli.IntFlag{Name: "retries", Usage: "retry a failed job `N` times", DefaultText: "the kind's, or 2", Category: term.GroupProgramJob},
		&cli.DurationFlag{Name: "max-backoff", Usage: "wait at most `DURATION` before a retry, up to 24h", DefaultText: "the kind's, or 1m", Category: term.GroupProgramJob},
		&cli.DurationFlag{Name: "job-timeout", Usage: "fail an attempt after `DURATION`; 0 means never", DefaultText: "the kind's, or never", Category: term.GroupProgramJob},
		&cli.StringFlag{Name: "name", Usage: "`NAME` of the job in lists", DefaultText: "the file's name", Category: term.GroupProgramJob},
		&cli.StringFlag{Name: "label", Usage: "label the jobs with `TEXT`, for filters", Category: term.GroupProgramJob},
		&cli.GenericFlag{Name: "arg", Usage: "pass `ARGUMENT` to the job; may be repeated", Value: &term.FileNames{}, Category: term.GroupProgramJob},
	}
}

// submitFunc submits one input under an idempotency key.
type submitFunc func(ctx context.Context, cl *client.Client, in jobInput, key string) (jobs.View, error)

// hashSubmitter returns the function that submits the hash jobs of enqueue. The view that this function returns has only
// an ID and a durability.
func hashSubmitter(c *cli.Context, o client.EnqueueOptions) (submitFunc, error) {
	for _, f := range programJobFlags() {
		if name := f.Names()[0]; c.IsSet(name) {
			return nil, term.Usagef("--%s needs --kind NAME: it does not apply to hash jobs", name)
		}
	}
	iterations, err := iterationsOf(c)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, cl *client.Client, in jobInput, key string) (jobs.View, error) {
		o := o
		o.Key = key
		id, d, err := cl.Enqueue(ctx, in.data, iterations, o)
		return jobs.View{ID: id, Durability: d}, err
	}, nil
}

// programSubmitter returns the function that submits the jobs of "enqueue --kind".
func programSubmitter(c *cli.Context) (submitFunc, error) {
	for _, name := range []string{"iterations", "checkpoints", "verify"} {
		// Environment variables that configure hash jobs are ignored.
		if c.IsSet(name) && os.Getenv(term.EnvPrefix+strings.ToUpper(name)) == "" {
			return nil, term.Usagef("--%s cannot be used with --kind: it applies only to hash jobs", name)
		}
	}

	timeout, err := jobTimeoutOf(c)
	if err != nil {
		return nil, err
	}

	task := client.Task{
		Kind: c.String("kind"), Name: c.String("name"), Label: c.String("label"), Args: c.Generic("arg").(*term.FileNames).List,
		Priority: c.Int("priority"), Retries: clientOption(c, "retries", c.Int), Needs: client.Needs{Timeout: timeout},
		Delay: c.Duration("delay"), MaxBackoff: c.Duration("max-backoff"),
		Group: c.String("group"), Unique: c.Bool("unique"), Parallel: c.Bool("parallel"),
	}
	if err := jobs.CheckKind("flag", task.Kind); err != nil {
		return nil, term.Usagef("%w", err)
	}

	if err := checkGroupFlags(c); err != nil {
		return nil, err
	}
	if task.RunAt, err = runAtOf(c); err != nil {
		return nil, err
	}

	return func(ctx context.Context, cl *client.Client, in jobInput, key string) (jobs.View, error) {
		t := task
		t.Input = in.data
		if !t.Unique {
			t.Key = key
		}
		if t.Name == "" && in.name != "-" {
			t.Name = jobNameOf(in.name)
		}
		return cl.Submit(ctx, t)
	}, nil
}

// clientOption returns the value of a flag as the client takes it: -1 for a given 0, since 0 means the kind's default.
func clientOption[T int | time.Duration](c *cli.Context, name string, get func(name string) T) T {
	if c.IsSet(name) && get(name) == 0 {
		return -1
	}
	return get(name)
}

func jobTimeoutOf(c *cli.Context) (time.Duration, error) {
	if d := c.Duration("job-timeout"); d < 0 {
		return 0, term.Usagef("--job-timeout %v is negative; give 0 for no timeout", d)
	}
	return clientOption(c, "job-timeout", c.Duration), nil
}

func checkGroupFlags(c *cli.Context) error {
	group, unique, parallel := c.String("group"), c.Bool("unique"), c.Bool("parallel")
	switch {
	case c.IsSet("group") && group == "":
		return term.Usagef("--group is empty; omit it, or give a key such as acct-7")
	case unique && parallel:
		return term.Usagef("--unique cannot be used with --parallel; give one of them")
	case unique && group == "":
		return term.Usagef("--unique needs --group KEY, as in --group acct-7 --unique")
	case parallel && group == "":
		return term.Usagef("--parallel needs --group KEY, as in --group import-7 --parallel")
	case unique && c.IsSet("key"):
		return term.Usagef("--key cannot be used with --unique: a repeated command replaces the waiting job")
	}

	if err := (jobs.Group{Key: group}).Check("flag"); err != nil {
		return term.Usagef("--%w", err)
	}
	return nil
}

// jobNameOf returns the end of a file's name, in a form that nodes accept as a job's name.
func jobNameOf(file string) string {
	return display.ClipName(display.Printable(file))
}
