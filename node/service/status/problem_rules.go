package status

// Severity is the urgency of a problem. Its value is the exit code of status --check, which omits a Notice.
type Severity int

const (
	Notice Severity = iota
	Warning
	Critical
)

func (s Severity) String() string { return [...]string{"notice", "warning", "critical"}[s] }

// Rule defines how each interface treats a problem.
type Rule struct {
	Severity    Severity
	Topic       string // the check of doctor that reports it; "" if none does
	FailsDoctor bool   // otherwise doctor only warns
	InStatus    bool   // the status command prints it
	OnDashboard bool
	OfQueue     bool // it concerns the whole queue, so both nodes may report it
}

// PeerTopic is the topic of problems with replication.
const PeerTopic = "peer"

// Rules has the rule for each code of a problem. The codes are part of the API.
var Rules = map[string]Rule{
	"read_only":        {Severity: Critical, Topic: "database", FailsDoctor: true, InStatus: true, OnDashboard: true},
	"values_conflict":  {Severity: Critical, Topic: "values", FailsDoctor: true, InStatus: true, OnDashboard: true},
	"blobs_lost":       {Severity: Critical, Topic: "values", FailsDoctor: true, InStatus: true, OnDashboard: true},
	"rows_damaged":     {Severity: Critical, Topic: PeerTopic, FailsDoctor: true, InStatus: true, OnDashboard: true},
	"program_conflict": {Severity: Critical, Topic: "programs", FailsDoctor: true, InStatus: true, OnDashboard: true, OfQueue: true},
	"space":            {Severity: Warning, Topic: "history", InStatus: true, OnDashboard: true},
	"outputs_refused":  {Severity: Warning, Topic: "history", InStatus: true, OnDashboard: true},
	"job_limit":        {Severity: Warning, Topic: "limits", InStatus: true, OnDashboard: true, OfQueue: true},
	"stranded":         {Severity: Warning, Topic: "fleet", InStatus: true, OnDashboard: true, OfQueue: true},

	// Submits at either node wait for both disks.
	"slow_disk": {Severity: Warning, Topic: "disk", InStatus: true, OnDashboard: true, OfQueue: true},

	// The fault is the application's, so doctor, on which setup and upgrades depend, does not report it.
	"kind_failing": {Severity: Warning, InStatus: true, OnDashboard: true, OfQueue: true},
	"hung":         {Severity: Warning, InStatus: true, OnDashboard: true, OfQueue: true},

	// The jobs run, but at a higher price.
	"spot_denied": {Severity: Notice, Topic: "fleet", InStatus: true, OnDashboard: true, OfQueue: true},

	// A quarantine contains the harm, but a machine needs repair. Doubted values are recomputed without an operator.
	"quarantine":     {Severity: Warning, Topic: "values", FailsDoctor: true, InStatus: true, OnDashboard: true, OfQueue: true},
	"values_doubted": {Severity: Notice, InStatus: true, OnDashboard: true},

	// One node keeps the queue running, but doctor vouches for the pair. The dashboard has a card for the peer.
	"peer_refused":   {Severity: Warning, Topic: PeerTopic, FailsDoctor: true, InStatus: true, OnDashboard: true},
	"behind":         {Severity: Warning, Topic: PeerTopic, FailsDoctor: true, InStatus: true, OnDashboard: true},
	"out_of_sync":    {Severity: Warning, Topic: PeerTopic, FailsDoctor: true, InStatus: true},
	"compare_failed": {Severity: Notice, Topic: PeerTopic, InStatus: true},
	"clocks":         {Severity: Notice, Topic: PeerTopic, InStatus: true, OfQueue: true}, // a Warning from FailSkew

	// These become critical in the last week, and fail doctor once expired. doctor probes the node's certificate itself.
	"certificate":     {Severity: Warning, InStatus: true, OnDashboard: true},
	"api_certificate": {Severity: Warning, Topic: "certificate", InStatus: true, OnDashboard: true},
	"authority":       {Severity: Warning, Topic: "authority", InStatus: true, OnDashboard: true, OfQueue: true},

	// The forecast explains why jobs wait. doctor judges the installation, which may be right before any worker starts.
	"no_hash_worker": {Severity: Critical, Topic: "workers", OfQueue: true},
	"fleet_paused":   {Severity: Warning, Topic: "fleet", OfQueue: true},
	"unconfined":     {Severity: Warning, Topic: "sandbox", OfQueue: true},
	"unserved":       {Severity: Warning, OfQueue: true},
	"queue_old":      {Severity: Warning, OfQueue: true},
	"set_aside":      {Severity: Warning, InStatus: true, OnDashboard: true, OfQueue: true},
}
