package hashjobs

import (
	"workmanager/jobs"
	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// host lists the methods that the replication engine calls. The engine finds the last three interfaces by type assertion.
type host interface {
	peersync.Host
	peersync.HashQueue
	peersync.Leaser
	peersync.Quarantiner
}

// Hooks passes the store's commits and the engine's calls to a queue that is created after both. Commits come through
// a hook, so that the peer's rows take the same path as this node's. Commits before New are ignored. The engine must not
// serve or run before New.
type Hooks struct {
	host // nil until New is called

	// Committed, if not nil, is called for every commit, after the queue.
	Committed func(changed []jobs.Changed)

	queue *Queue // nil until New is called
}

// InstallHooks sets new hooks in the options with which the store will be opened, and returns them. OnStamp runs just
// before a commit, and OnDisagree when the two nodes' rows of a hash job have conflicting results or checkpoints
// (see jobs.Disagree).
func InstallHooks(o *store.Options) *Hooks {
	h := &Hooks{}
	o.OnStamp, o.OnCommit, o.OnDisagree = h.beforeCommit, h.committed, h.reportMismatch
	return h
}

func (h *Hooks) beforeCommit(changed []jobs.Changed) {
	if h.queue != nil {
		h.queue.pair.Stamped(changed)
	}
}

func (h *Hooks) committed(changed []jobs.Changed) {
	if h.queue == nil {
		return
	}
	h.queue.leaser.loader.committed(changed)
	h.queue.pair.Committed(changed)
	h.queue.reader.watch.committed(changed)
	if h.Committed != nil {
		h.Committed(changed)
	}
}

func (h *Hooks) reportMismatch(here, received, merged jobs.Job) {
	if h.queue != nil {
		h.queue.verifier.Disagreed(here, received, merged)
	}
}
