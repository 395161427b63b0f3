package node

import (
	"context"
	"errors"
	"net/http"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/runner/own/index"
)

// LocalRuns makes a node import the journals that local runs write in the state directory Dir, so that its API can
// list their jobs. See package index.
type LocalRuns struct {
	Dir string
	// Notice reports a slow or failed import.
	Notice func(text string)
}

// localRuns connects the parts of a node to its index. Without a LocalRuns, its methods do nothing.
type localRuns struct {
	journals *index.Journals
	index    *index.Index
}

// open creates the reader of the journals and returns it, for use as store.Options.Journals. It returns nil if cfg is
// nil.
func (l *localRuns) open(cfg *LocalRuns) store.Journals {
	if cfg == nil {
		return nil
	}
	l.journals = index.NewJournals(cfg.Dir)
	return l.journals
}

// attach creates the index, and returns the handler of the node's server.
func (l *localRuns) attach(cfg *LocalRuns, n *Node) http.Handler {
	if cfg == nil {
		return n.api
	}
	l.index = index.New(index.Config{
		Store:    index.StoreParts{TaskTable: n.store.TaskTable, Browser: n.store.Browser, Registry: n.store.Registry},
		Journals: l.journals, Runs: n.tasks.Runs, Logs: n.browser, Notice: cfg.Notice,
	})
	return l.index.Handler(n.api)
}

func (l *localRuns) run(ctx context.Context) error {
	if l.index == nil {
		return nil
	}
	return l.index.Run(ctx)
}

// cancel passes the cancellation of jobs on to their local runs. The caller then updates the database and calls done,
// which lets the import of journals continue.
func (l *localRuns) cancel(ctx context.Context, ids []jobs.ID, purge bool) (done func(), _ error) {
	if l.index == nil {
		return func() {}, nil
	}
	return l.index.Cancel(ctx, ids, purge)
}

func (l *localRuns) cancelRuns(ctx context.Context) {
	if l.index != nil {
		l.index.CancelRuns(ctx)
	}
}

// applyPauses applies the stored pauses to hash jobs and to local runs.
func (n *Node) applyPauses(ctx context.Context) error {
	err := n.queue.FollowPauses(ctx)
	if n.local.index != nil {
		err = errors.Join(err, n.local.index.WritePause(ctx))
	}
	return err
}
