package jobs

import "time"

// Worker identifies a worker that leases jobs and sends reports.
type Worker struct {
	Name string
	// Instance is a random ID of a process outside the node, so that workers with the same name share
	// no leases. Instance is "" for a worker in the node's own process, whose leases last as long as
	// the node runs.
	Instance string
	Cores    int     // number of cores that compute
	Lanes    int     // chains that each core advances together; 0 if unknown
	Rate     float64 // measured iterations per second over all its cores; 0 if unknown
	Kernel   string  // the kernel used when all lanes are full; "" if unknown
	Version  string  // "" if unknown
}

// Key identifies the worker among all live ones: leases are held by key.
func (w Worker) Key() string {
	if w.Instance == "" {
		return w.Name
	}
	return w.Name + "/" + w.Instance
}

// Capacity is how much work a worker can take now.
type Capacity struct {
	// Jobs bounds the number of leases, and Iterations the total iterations of the leased jobs, but one job is
	// always allowed. One call can thus lease several seconds of work, whether that is one long chain or
	// thousands of tiny ones.
	Jobs       int
	Iterations uint64
	// Wait is how long the call may wait for the first lease.
	Wait time.Duration
}

// Instructions are a node's commands to a worker, other than leases.
type Instructions struct {
	// Drain means: take no more leases, release the current ones, and exit.
	Drain bool
	// Idle is how long the worker may run without a lease. 0 keeps the worker's own setting, and IdleForEver means no limit.
	Idle time.Duration
	// Quarantined, if set, is why the worker gets no work until an operator lifts the quarantine.
	Quarantined string
}

// IdleForEver keeps an idle worker from exiting.
const IdleForEver time.Duration = -1

// Fence identifies a lease by the boot of the granting node and a counter. A renewal with an outdated fence
// fails, so the worker learns that the lease is lost. A fence never causes a correct value to be rejected.
type Fence struct {
	Boot ID
	N    uint64
}

// LeaseRef names one lease of one job.
type LeaseRef struct {
	ID    ID
	Fence Fence
}

// Lease is a worker's time-limited right to one job.
type Lease struct {
	LeaseRef
	V1         Value // with Iterations, identifies the work in reports
	Iterations uint64
	Start      Progress
	Keep       uint16        // checkpoints that the job keeps, see [RungAt]
	Ticket     string        // set by a node with authentication; reports carry it, even to the other node or after the lease ends
	TTL        time.Duration // counted from the grant and from each report; 0 means no expiry while the process runs
}

// ReportKind is the kind of a worker's report on a lease.
type ReportKind uint8

// The kinds of reports. Only ReportProgress renews the lease.
const (
	ReportProgress ReportKind = iota // Progress is the progress so far; renews the lease
	ReportValue                      // Progress.Value is the final value; ends the lease
	ReportFailure                    // Err is why the value cannot be computed; ends the lease
	ReportHandBack                   // Progress is the progress so far; releases the lease, and the job is queued again
)

// Report is a worker's report on one lease.
type Report struct {
	LeaseRef
	// V1 and Iterations are copied from the lease. The job's may have changed since, if one Idempotency-Key was sent with
	// different data to the two nodes.
	V1         Value
	Iterations uint64
	Kind       ReportKind
	Progress   Progress // Done is 0 if nothing was computed
	Rate       float64  // iterations per second on this job; 0 if unknown
	Err        string
	Ticket     string // the lease's ticket
	// Rungs are kept checkpoints of the job at or below Progress, starting at index RungsFrom. A
	// progress report carries the checkpoints since the last accepted report; the final report carries
	// all checkpoints of the lease.
	RungsFrom int
	Rungs     Rungs
}

// Verdict is the node's response to one report.
type Verdict uint8

// The verdicts.
const (
	Kept      Verdict = iota // the lease continues, or the report is durable
	Lost                     // the worker no longer has the lease: stop, the result is not needed
	Withdrawn                // the job was cancelled or purged: stop
)

// Check returns an error for the first field with a value that no report may have.
// It needs no knowledge of the job.
func (r *Report) Check() error {
	switch size := len(r.Err); {
	case r.Iterations < 1 || r.Iterations > MaxIterations:
		return Invalid("body", "iterations", "value_error.number", "%d is not from 1 to %d (2^53)", r.Iterations, uint64(MaxIterations))
	case len(r.Ticket) > MaxTicketBytes:
		return Invalid("body", "ticket", "value_error.length", "has %d bytes, at most %d are allowed", len(r.Ticket), MaxTicketBytes)
	case r.Progress.Done > r.Iterations:
		return Invalid("body", "done", "value_error.number", "%d is more than the job's %d iterations", r.Progress.Done, r.Iterations)
	case r.Kind == ReportValue && r.Progress.Done != r.Iterations:
		return Invalid("body", "done", "value_error.number", "%d is not the job's %d iterations, as a final value requires", r.Progress.Done, r.Iterations)
	case r.RungsFrom < 0 || r.RungsFrom > MaxKeep:
		return Invalid("body", "rungs_from", "value_error.number", "%d is not from 0 to %d", r.RungsFrom, MaxKeep)
	case !(r.Rate >= 0 && r.Rate <= MaxRate): // also rejects NaN
		return Invalid("body", "rate", "value_error.number", "%g is not from 0 to %g", r.Rate, MaxRate)
	case size > MaxErrBytes:
		return Invalid("body", "error", "value_error.length", "has %d bytes, at most %d are allowed", size, MaxErrBytes)
	case size == 0 && r.Kind == ReportFailure:
		return Invalid("body", "error", "value_error.missing", "is required for a failure")
	}
	return nil
}

// Of reports whether the report has the job's current V1 and Iterations, which a merge may have changed.
func (r *Report) Of(j Job) bool { return j.V1 == r.V1 && j.Iterations == r.Iterations }
