package hashworker

import (
	"context"
	"time"

	"workmanager/jobs"
)

// Source grants a worker's leases and accepts the reports: the local node's queue, or a client of a
// remote node.
type Source interface {
	// Lease returns leases within capacity. It waits up to capacity.Wait for
	// the first one and returns none, and no error, if there is none by then.
	Lease(ctx context.Context, w jobs.Worker, capacity jobs.Capacity) ([]jobs.Lease, error)
	// Report returns a verdict for each report, in order. After an error all outcomes are unknown, and
	// all reports may be sent again.
	Report(ctx context.Context, w jobs.Worker, batch []jobs.Report) ([]jobs.Verdict, error)
}

// Suspect is a Source that reports whether the worker is quarantined.
type Suspect interface {
	// Quarantined returns why the worker gets no leases until an operator lifts
	// the quarantine, "" if it may have some.
	Quarantined() string
}

// Director is a Source that also relays the nodes' commands (jobs.Instructions), which the worker reads after every
// successful call. Without a Director a worker keeps its initial settings.
type Director interface {
	// Orders returns whether the worker must release its leases and exit, and the idle timeout (0 for
	// none) given the worker's own setting.
	Orders(idle time.Duration) (drain bool, most time.Duration)
}
