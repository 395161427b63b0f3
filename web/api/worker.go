package api

// The messages between nodes and workers in other processes. These routes are for our
// own programs and may change with them.

// Worker describes the calling worker.
type Worker struct {
	Name     string  `json:"name" validate:"min=1,max=63"`
	Instance string  `json:"instance" validate:"min=1,max=64"`
	Cores    int     `json:"cores" validate:"min=1,max=4096"`
	Lanes    int     `json:"lanes" validate:"min=0,max=1024"` // hash jobs that each core computes together; 0 if unknown
	Rate     float64 `json:"rate" validate:"min=0,max=1e15"`  // measured iterations a second, over all cores
	Kernel   string  `json:"kernel,omitempty" validate:"max=64"`
	Version  string  `json:"version,omitempty" validate:"max=64"`
}

// Limits per request.
const (
	MaxLeases  = 16384
	MaxReports = 4096
)

// LeaseRequest is the body of POST /worker/lease.
type LeaseRequest struct {
	Worker     Worker  `json:"worker"`
	Jobs       int     `json:"jobs" validate:"min=1,max=16384"`        // maximum number of leases
	Iterations uint64  `json:"iterations" validate:"min=1"`            // maximum total iterations of the leases; a single lease may exceed it
	Wait       float64 `json:"wait,omitempty" validate:"min=0,max=60"` // seconds to wait for the first lease
}

// LeaseReply is the response to a LeaseRequest. TTL is how long each lease lasts; every report renews it
// for as long. Nodes has the API addresses of both nodes. Apart is set if the nodes cannot reach each other, in
// which case the other node may have work too.
type LeaseReply struct {
	Leases []Lease  `json:"leases"`
	TTL    float64  `json:"ttl"` // seconds
	Nodes  []string `json:"nodes"`
	Apart  bool     `json:"apart,omitempty"`
	Instructions
}

// Instructions are commands included in every response to a worker.
type Instructions struct {
	Drain bool    `json:"drain,omitempty"` // release all leases and exit
	Idle  float64 `json:"idle,omitempty"`  // idle timeout in seconds; 0 keeps the worker's own setting, negative means none
	// Quarantined is why the worker gets no jobs until an operator lifts its
	// quarantine.
	Quarantined string `json:"quarantined,omitempty"`
}

// Lease is a worker's time-limited right to one job. If Value is empty, the computation starts at V1.
type Lease struct {
	ID         string `json:"id"`
	Boot       string `json:"boot"` // Boot and Fence together identify the lease
	Fence      uint64 `json:"fence"`
	V1         string `json:"v1"`
	Iterations uint64 `json:"iterations"`
	Done       uint64 `json:"done"`
	Value      string `json:"value,omitempty"`
	Keep       uint16 `json:"keep,omitempty"`   // how many checkpoints the job keeps
	Ticket     string `json:"ticket,omitempty"` // sent with every report, where credentials are required
}

// ReportRequest is the body of POST /worker/report.
type ReportRequest struct {
	Worker  Worker   `json:"worker"`
	Reports []Report `json:"reports" validate:"max=4096"`
}

// The values of Report.Kind.
const (
	ReportProgress = "progress" // renews the lease
	ReportValue    = "value"    // the job's result; ends the lease
	ReportFailure  = "failure"
	ReportHandBack = "hand_back" // releases the lease, so that the job is queued again
)

// Report is a worker's progress or result for one lease.
type Report struct {
	ID         string  `json:"id"`
	Boot       string  `json:"boot"`
	Fence      uint64  `json:"fence"`
	V1         string  `json:"v1"`
	Iterations uint64  `json:"iterations"`
	Kind       string  `json:"kind"`
	Done       uint64  `json:"done"`
	Value      string  `json:"value,omitempty"`  // the chain's value after Done iterations
	Rate       float64 `json:"rate,omitempty"`   // iterations a second of this job
	Error      string  `json:"error,omitempty"`  // why it failed
	Ticket     string  `json:"ticket,omitempty"` // the lease's ticket
	// Rungs holds the checkpoints that the job keeps, 64 bytes each, in base64. RungsFrom is the zero-based index of the
	// first.
	RungsFrom int    `json:"rungs_from,omitempty"`
	Rungs     string `json:"rungs,omitempty"`
}

// ReportReply has one verdict for each report, in their order.
type ReportReply struct {
	Verdicts []string `json:"verdicts"`
	Nodes    []string `json:"nodes"`
	Instructions
}

// The verdicts, which are a node's replies to a report. See jobs.Verdict.
const (
	VerdictKept      = "kept"      // the lease continues, or the report is durable
	VerdictLost      = "lost"      // the worker no longer has the lease
	VerdictWithdrawn = "withdrawn" // the job was cancelled or purged
)
