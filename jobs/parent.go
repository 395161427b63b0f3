package jobs

import "context"

// The parent of a submit is the job whose handler makes it. A node refuses the submits of a purged job, and those by which
// a cancelled job would add to its own group, so that a handler that still runs cannot undo the purge or the cancel.

type parentKey struct{}

// WithParent returns a context whose submits have the given parent.
func WithParent(ctx context.Context, id ID) context.Context {
	return context.WithValue(ctx, parentKey{}, id)
}

// ParentOf returns the ID given to WithParent, or the zero ID.
func ParentOf(ctx context.Context) ID {
	id, _ := ctx.Value(parentKey{}).(ID)
	return id
}
