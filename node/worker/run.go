package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"workmanager/ec2/awscloud"
	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/web/client"
	"workmanager/web/client/workloop"

	"workmanager/jobs/lib/ctxtime"
)

// Config selects the jobs of a worker and its nodes.
type Config struct {
	hashworker.Config
	Client *client.Client

	Kinds      []Kind    // the program jobs to run instead of hash jobs
	Handlers   *Handlers // if not nil, the handler processes whose jobs to run instead of hash jobs
	Options    Options   // Registered uses only ShutdownTimeout and Hurry
	Programs   bool      // if the token may not lease Kinds, enrol as a worker and continue as if Registered were set
	EnrolName  string    // if not "", replaces Name in that case, since a worker token may be bound to a name
	Registered bool      // run registered programs as well as hash jobs
	EC2        bool      // the worker is an EC2 instance that the nodes launched
	SpotNotice bool      // watch for Spot notices even if the machine is not recognised as an instance
}

// ErrNoTokens means that a worker refuses to run clients' commands for a node without tokens.
var ErrNoTokens = errors.New("requires no tokens, so any caller could choose what this worker runs")

// Run leases and executes jobs until parent is done, the worker is drained or idle, or the nodes
// stay unreachable or keep rejecting the worker.
func Run(parent context.Context, cfg Config) (err error) {
	cl, log := cfg.Client, cfg.Log
	parent, announceNotice := workloop.WithSpotNotice(parent)
	ctx, stop := context.WithCancelCause(parent)

	// Programs run until the grace after a signal ends, or until spotMargin before a Spot termination.
	running, release := cfg.Options.withGrace(parent)
	cfg.Options.Hurry = running

	var watching sync.WaitGroup
	defer watching.Wait()
	defer release()
	defer stop(nil)
	if isRequested := cfg.SpotNotice || cfg.EC2; isRequested || awscloud.OnInstance() {
		watching.Go(func() {
			if at, ok := awaitSpotNotice(running, log, isRequested); ok {
				announceNotice()
				stop(nil)
				_ = ctxtime.Sleep(running, time.Until(at.Add(-spotMargin))) // release the jobs even if the sleep is interrupted
				release()
			}
		})
	}

	src := &rejectionWatcher{source: cl, now: time.Now, stop: stop}
	switch {
	case cfg.EC2:
		src.limit = instanceRejectionLimit
	case cl.RenewToken == nil: // a fixed token; one from a file gets no limit, because it may still be replaced
		src.limit, src.untilAccepted = tokenRejectionLimit, true
	}

	if cfg.Handlers != nil {
		return workWithHandlers(ctx, cfg.Config, cl, *cfg.Handlers, cfg.Options)
	}
	if len(cfg.Kinds) > 0 {
		if slices.ContainsFunc(cfg.Kinds, Kind.RunsClientCommand) {
			err = requireTokens(ctx, cl)
		}
		if err == nil {
			err = Work(ctx, cfg.Config, cl, cfg.Kinds, cfg.Options)
		}
		if !cfg.Programs || jobs.CodeOf(err) != jobs.CodeForbidden || cl.Token == "" {
			return err
		}
		cfg.Name = cmp.Or(cfg.EnrolName, cfg.Name)
		cl.Worker, cfg.Registered = cfg.Name, true
		if _, enrolErr := cl.Enrol(ctx); enrolErr != nil {
			return err
		}
		log.Info("a worker token owns no jobs; continuing as with --registered")
	}

	runHashJobs := func(cfg hashworker.Config) error {
		err := hashworker.Run(ctx, cfg, src)
		if errors.Is(err, hashworker.ErrCutOff) {
			return src.cutoffError(cfg.CutoffTimeout)
		}
		return err
	}
	if cfg.Registered {
		err = Registered{Config: cfg.Config, Client: cl, IsInstance: cfg.EC2 || awscloud.OnInstance()}.Run(running, ctx, runHashJobs)
	} else {
		err = runHashJobs(cfg.Config)
	}
	if err != nil {
		return err
	}
	log.Info("worker stopped", "worker", cfg.Name)
	if cause := context.Cause(ctx); parent.Err() == nil && jobs.CodeOf(cause) != jobs.CodeInternal {
		return cause // set if the nodes rejected the worker
	}
	return nil
}

// requireTokens returns an error if a node accepts requests without a token, because any caller
// could then choose what this worker runs. Unreachable nodes are skipped: a node without tokens
// also refuses to lease jobs to a worker that runs the submitter's command.
func requireTokens(ctx context.Context, cl *client.Client) error {
	var authErr error
	for _, url := range cl.URLs {
		anonymous := &client.Client{URLs: []string{url}, CAFile: cl.CAFile, CACopy: cl.CACopy, Rounds: 1}
		_, err := anonymous.Status(ctx)
		anonymous.Close()
		if err == nil {
			return fmt.Errorf("node %s %w", workloop.RedactURL(url), ErrNoTokens)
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
