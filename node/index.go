package node

import (
	"context"
	"errors"
	"net/http"

	"workmanager/jobs"
	"workmanager/jobs/store"
	"workmanager/node/service/browse"
	"workmanager/node/service/programjobs"
)

// Index lets a node list jobs that run without it. Only the private node has one, which imports the journals of local runs.
type Index interface {
	// Journals returns the source of the indexed jobs' outputs and logs. New calls it before it opens the store.
	Journals() store.Journals
	// Attach gives the index the parts of the node, and returns the handler that replaces api.
	Attach(s *store.Store, runs *programjobs.Runs, logs *browse.Browser, api http.Handler) http.Handler
	// Run keeps the index up to date until the context ends.
	Run(context.Context) error
	// Cancel passes the cancellation of jobs on to their runs. The caller then updates the database and calls done,
	// which lets the import of journals continue.
	Cancel(ctx context.Context, ids []jobs.ID, purge bool, guard store.Guard) (done func(), _ error)
	// CancelRuns passes on the cancellation of whole runs.
	CancelRuns(context.Context)
	// WritePause passes the stored pauses on to the runs.
	WritePause(context.Context) error
}

// noIndex is the Index of an ordinary node. It does nothing.
type noIndex struct{}

func (noIndex) Journals() store.Journals { return nil }

func (noIndex) Attach(_ *store.Store, _ *programjobs.Runs, _ *browse.Browser, api http.Handler) http.Handler {
	return api
}

func (noIndex) Run(context.Context) error { return nil }
func (noIndex) Cancel(context.Context, []jobs.ID, bool, store.Guard) (func(), error) {
	return func() {}, nil
}
func (noIndex) CancelRuns(context.Context)       {}
func (noIndex) WritePause(context.Context) error { return nil }

// applyPauses applies the stored pauses to hash jobs and to local runs.
func (n *Node) applyPauses(ctx context.Context) error {
	return errors.Join(n.queue.FollowPauses(ctx), n.index.WritePause(ctx))
}
