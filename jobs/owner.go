package jobs

import (
	"context"
	"slices"
)

// A request's context carries the owner of new jobs and the owner whose jobs the caller may see. Both
// are set on authentication. A context without owners belongs to an operator, or to a node without
// authentication: such a caller owns nothing and sees everything.

type (
	ownerKey  struct{}
	viewKey   struct{}
	servedKey struct{}
)

// WithOwner returns a context whose jobs belong to owner.
func WithOwner(ctx context.Context, owner string) context.Context {
	return context.WithValue(ctx, ownerKey{}, owner)
}

// OwnerOf returns the owner of the jobs submitted under ctx, "" for none.
func OwnerOf(ctx context.Context) string {
	s, _ := ctx.Value(ownerKey{}).(string)
	return s
}

// WithView returns a context that sees the jobs of one owner only.
func WithView(ctx context.Context, owner string) context.Context {
	return context.WithValue(ctx, viewKey{}, owner)
}

// ViewOf returns the only owner whose jobs ctx sees, "" if it sees all.
func ViewOf(ctx context.Context) string {
	s, _ := ctx.Value(viewKey{}).(string)
	return s
}

// Sees reports whether ctx may learn that the job exists.
func Sees(ctx context.Context, j Job) bool {
	v := ViewOf(ctx)
	return (v == "" || v == j.Owner) && !Reserved(j.Kind)
}

// WithServedKinds returns a context whose caller may lease the jobs of these kinds, from any owner.
func WithServedKinds(ctx context.Context, kinds []string) context.Context {
	return context.WithValue(ctx, servedKey{}, kinds)
}

// Serves reports whether the caller may lease every owner's jobs of a kind.
func Serves(ctx context.Context, kind string) bool {
	kinds, _ := ctx.Value(servedKey{}).([]string)
	return slices.Contains(kinds, kind)
}
