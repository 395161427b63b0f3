package auth

import (
	"context"
	"strings"

	"workmanager/jobs"
	"workmanager/jobs/rights"
)

// Role is a caller's role, or a set of roles.
type Role uint8

// The roles.
const (
	Anonymous Role = 1 << iota
	Client         // submits, reads and cancels jobs
	Operator       // may also manage the node
	Enrol          // may only enrol: exchange the token for a worker's credential
	Worker         // an enrolled worker
	Peer           // the other node, identified by its certificate
	Monitor        // reads the status, the metrics and the counts of each kind
)

// Named sets of roles.
const (
	// Anyone may call a public route, which authenticates no caller and grants no rights.
	Anyone = Anonymous | Client | Operator | Enrol | Worker | Peer | Monitor
	// LeaseHolders may call the routes of leases. Guard adds the kinds that a token serves (see Keeper.Serves)
	// to the context only on these routes.
	LeaseHolders = Client | Operator | Worker
)

var roles = []struct {
	role       Role
	apiName    string
	logName    string
	credential string // describes the role's credential in error messages
}{
	{Client, "client", "client", "a client's token"},
	{Operator, "operator", "operator", "an operator's token"},
	{Monitor, "monitor", "monitor", "a monitor's token"},
	{Enrol, "worker", "worker's token", "a worker's token"},
	{Worker, "enrolled", "worker", "a worker's credential, from POST /worker/enrol"},
	{Peer, "peer", "peer", "the certificate of a node of this pair"},
}

// ParseRole converts a token's role name: client, operator, monitor, worker (an enrolment token) or
// enrolled (a worker's credential). An unknown name is Anonymous.
func ParseRole(name string) Role {
	for _, x := range roles {
		if x.apiName == name {
			return x.role
		}
	}
	return Anonymous
}

// APIName is the inverse of ParseRole.
func (r Role) APIName() string {
	for _, x := range roles {
		if x.role == r {
			return x.apiName
		}
	}
	return ""
}

// Name returns the name of a single role in the audit log and in rate limit errors.
func (r Role) Name() string {
	for _, x := range roles {
		if x.role == r {
			return x.logName
		}
	}
	return "nobody"
}

// String lists the credentials that grant the roles in r.
func (r Role) String() string {
	var list []string
	for _, x := range roles {
		if r&x.role != 0 {
			list = append(list, x.credential)
		}
	}
	return strings.Join(list, " or ")
}

// Caller is the sender of a request.
type Caller struct {
	Role Role
	Name string // name of the token, worker or node
	// FleetWorker is set if the caller is a worker that the fleet started, or a handler on such a worker
	// that acts as a client.
	FleetWorker string
}

// monitorOwner is the owner and the view of every monitor. No token can have this name, so a monitor sees no job.
const monitorOwner = "#monitor"

// WithCaller returns the context for a request from c. The context restricts a client to
// its own jobs; if shared is set, the client may also read and cancel other clients' jobs.
func WithCaller(ctx context.Context, c Caller, shared bool) context.Context {
	r := rights.Rights{IsGranted: true, Role: uint8(c.Role), Name: c.Name, FleetWorker: c.FleetWorker}
	if c.Role == Worker {
		r.IsEnrolled = true
		r.IsFleetWorker = c.FleetWorker != ""
		r.Worker = c.Name
	}
	if c.Role == Client {
		r.Owner = c.Name
		if !shared {
			r.View = c.Name
		}
	}
	if c.Role == Monitor {
		r.Owner, r.View = monitorOwner, monitorOwner
	}
	return rights.With(ctx, r)
}

// WithAllRights returns the context for a request to a node that requires no credentials.
func WithAllRights(ctx context.Context) context.Context {
	return rights.With(ctx, rights.Rights{IsGranted: true})
}

// CallerOf returns the caller stored in ctx. ok is false if the route required no credentials.
func CallerOf(ctx context.Context) (c Caller, ok bool) {
	r := rights.Of(ctx)
	return Caller{Role: Role(r.Role), Name: r.Name, FleetWorker: r.FleetWorker}, r.Role != 0
}

// CheckWorker returns an error unless the caller may act as the named worker: the name must
// be empty or match the caller's credential. Without authentication any name is allowed.
func CheckWorker(ctx context.Context, name string) error {
	switch c, ok := CallerOf(ctx); {
	case ok && c.Role != Worker:
		return jobs.Errorf(jobs.CodeForbidden, "this route requires %s", Worker)
	case ok && name != "" && name != c.Name:
		return jobs.Errorf(jobs.CodeForbidden, "worker %q may not act as worker %q", jobs.Clip(c.Name), jobs.Clip(name))
	}
	return nil
}
