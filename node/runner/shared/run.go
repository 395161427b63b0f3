package shared

import (
	"context"
	"crypto/rand"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/node/runner"
)

const (
	// Lease durations, which determine how long a dead process blocks a job. privateTTL applies if no other run can lease
	// the job. It can be long, since a resumed run takes the lease over at once.
	privateTTL = time.Minute
	sharedTTL  = 7 * time.Second
	// maxConcurrentIO bounds concurrent uploads and downloads.
	maxConcurrentIO = 8
	// finalReportTimeout is how long reports may take after an interruption, so that finished work is kept.
	finalReportTimeout = 5 * time.Second
)

// Mode describes who executes the jobs of a run.
type Mode int

const (
	Here      Mode = iota // only this process
	Anywhere              // this process and the node's workers
	Elsewhere             // only the workers
	Detached              // only the workers, and this process does not wait for them
)

// Config describes a run at a node.
type Config struct {
	Mode             Mode
	Tag, Kind, Label string
	Worker           string // see WorkerName
	Priority         int
	Retries          int
	Cores            int
	Memory           int64
	Timeout          time.Duration

	HasKey        bool  // --key is given, so other machines may run the same jobs
	HasTargets    bool  // the outputs go to files
	IsInputInArgs bool  // otherwise the input is the program's stdin
	SizeLimit     int64 // the node's limit for an input or output; 0 is unknown

	// Load bounds the number of jobs in progress.
	Load *runner.Window
	// Abort ends the whole run.
	Abort func(error)
}

// WorkerName returns the name under which a process leases jobs. The name is unique if the same command
// may be running on another machine.
func WorkerName(base string, mode Mode, hasKey bool) string {
	if mode == Here && !hasKey {
		return base
	}
	return base + "-" + strings.ToLower(rand.Text()[:6])
}

// Run is one process's work on a run at a node. It is safe for concurrent use.
type Run struct {
	cfg           Config
	node          *Node
	queue         Queue
	submitter     *submitter
	follower      *follower
	transfers     limiter
	endReports    func()       // cancels the requests that report results
	inspections   atomic.Int64 // see Run.inspectFailure
	noSpaceNotice sync.Once

	leftToWorkers atomic.Int64
}

// NewRun returns a Run whose requests end with ctx. The caller calls Close.
func (n *Node) NewRun(ctx context.Context, cfg Config) *Run {
	reportCtx, endReports := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(finalReportTimeout, endReports) })
	r := &Run{cfg: cfg, node: n, queue: n.Queue, transfers: make(limiter, maxConcurrentIO)}
	r.endReports = func() {
		stop()
		endReports()
	}
	if r.queue == nil {
		r.queue = newNodeQueue(ctx, reportCtx, n.client, &r.cfg)
	}
	r.submitter = &submitter{cfg: &r.cfg, node: n, queue: r.queue, transfers: r.transfers, localOnly: make(chan struct{})}
	r.follower = newFollower(r.queue, &r.cfg)
	return r
}

// Close ends the reports that are still pending.
func (r *Run) Close() { r.endReports() }

// Follow starts tracking the jobs that workers end, and must be called before any job is submitted. It returns a function
// that keeps tracking them until ctx is done.
func (r *Run) Follow(ctx context.Context) (follow func()) {
	if r.cfg.Mode != Anywhere && r.cfg.Mode != Elsewhere {
		return func() {}
	}
	return r.follower.start(ctx)
}

// KeepFromWorkers stops workers from leasing further jobs, even queued ones. It reports whether this is the first call.
func (r *Run) KeepFromWorkers() (isNew bool) {
	r.submitter.localOnlyOnce.Do(func() {
		close(r.submitter.localOnly)
		isNew = true
	})
	return isNew
}

// limiter bounds the number of concurrent calls.
type limiter chan struct{}

func (l limiter) do(ctx context.Context, f func() error) error {
	select {
	case l <- struct{}{}:
		defer func() { <-l }()
		return f()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
