package programjobs

import (
	"iter"
	"time"

	"workmanager/jobs/store"
	peersync "workmanager/sync"
)

// peerCalls lists the methods that the replication engine calls. The engine finds OrderConfirmer by type assertion.
type peerCalls interface {
	peersync.Dispatcher
	peersync.OrderConfirmer
}

// Hooks forwards calls from the store and the replication engine to a Queue, which is created after both. The store
// may call it at any time, but the engine must not serve before New.
type Hooks struct {
	// Both fields are nil until New.
	peerCalls
	dispatcher *Dispatcher
}

// InstallHooks sets new hooks in the options with which the store will be opened, and returns them.
func InstallHooks(o *store.Options) *Hooks {
	h := &Hooks{}
	o.OnReady = h.ready
	o.OnTasks = h.observe
	o.MayReplace = h.mayReplace
	o.TicketPeer = h
	return h
}

func (h *Hooks) ready(kind, owner string) {
	if h.dispatcher != nil {
		h.dispatcher.Ready(kind, owner)
	}
}

func (h *Hooks) observe(states iter.Seq[store.TaskState]) {
	if h.dispatcher != nil {
		h.dispatcher.limiters.observe(states)
	}
}

func (h *Hooks) mayReplace(s store.Successor) bool {
	return h.dispatcher != nil && h.dispatcher.MayReplace(s)
}

// Skew implements store.TicketPeer.
func (h *Hooks) Skew() time.Duration {
	if h.dispatcher == nil {
		return 0
	}
	return h.dispatcher.pair.Skew()
}
