// Package rights defines the one context value that identifies the caller and its permissions.
//
// The API's authentication layer sets the value, and package server refuses a request without it. Below the server, a context
// without the value is an operator's: it owns nothing and can read every job. Most code reads the value
// through OwnerOf, Sees and the like, or through auth.CallerOf.
package rights

import "context"

// Rights describes a caller. The zero value has no restrictions.
type Rights struct {
	// IsGranted reports whether the authentication layer admitted the request. It stays false if other code merely
	// sets another field, such as Owner, in a context that had no Rights.
	IsGranted bool

	// Role, Name and FleetWorker are those of the auth.Caller. Role is 0 if no credentials were required.
	Role        uint8
	Name        string
	FleetWorker string

	// Owner owns the jobs that the caller submits.
	Owner string
	// View is the only owner whose jobs the caller sees. If it is empty, the caller sees all jobs.
	View string
	// Serves lists the kinds whose jobs the caller may lease, whoever owns them.
	Serves []string

	// IsEnrolled reports whether the caller is an enrolled worker, which may run registered programs.
	IsEnrolled bool
	// IsFleetWorker reports whether the fleet started that worker, which may then run handler programs.
	IsFleetWorker bool
	// Worker is the name of the enrolled worker, if it is known.
	Worker string
}

type key struct{}

// With returns a context whose caller has r, in place of any earlier rights.
func With(ctx context.Context, r Rights) context.Context {
	return context.WithValue(ctx, key{}, &r)
}

// Of returns the rights in ctx, or the zero value if it has none.
func Of(ctx context.Context) Rights {
	if r, ok := ctx.Value(key{}).(*Rights); ok {
		return *r
	}
	return Rights{}
}
