package rights

import (
	"cmp"
	"context"
	"slices"

	"workmanager/jobs"
)

// The functions in this file read or change one part of the caller's rights, which a context carries as a
// single value. A context without rights belongs to an operator: it owns nothing and sees everything.

// WithOwner returns a context whose jobs belong to owner.
func WithOwner(ctx context.Context, owner string) context.Context {
	r := Of(ctx)
	r.Owner = owner
	return With(ctx, r)
}

// OwnerOf returns the owner of the jobs submitted under ctx, "" for none.
func OwnerOf(ctx context.Context) string { return Of(ctx).Owner }

// WithView returns a context that sees the jobs of one owner only.
func WithView(ctx context.Context, owner string) context.Context {
	r := Of(ctx)
	r.View = owner
	return With(ctx, r)
}

// ViewOf returns the only owner whose jobs ctx sees, "" if it sees all.
func ViewOf(ctx context.Context) string { return Of(ctx).View }

// Sees reports whether the job is visible to the caller in ctx.
func Sees(ctx context.Context, j jobs.Job) bool {
	v := ViewOf(ctx)
	return (v == "" || v == j.Owner) && !jobs.Reserved(j.Kind)
}

// WithServedKinds returns a context whose caller may lease the jobs of these kinds, from any owner.
func WithServedKinds(ctx context.Context, kinds []string) context.Context {
	r := Of(ctx)
	r.Serves = kinds
	return With(ctx, r)
}

// Serves reports whether the caller may lease every owner's jobs of a kind.
func Serves(ctx context.Context, kind string) bool {
	return slices.Contains(Of(ctx).Serves, kind)
}

// Enrolled reports whether the caller is an enrolled worker.
func Enrolled(ctx context.Context) bool { return Of(ctx).IsEnrolled }

// WorkerOf returns the name of the calling worker, or "".
func WorkerOf(ctx context.Context) string { return Of(ctx).Worker }

// IsFleetWorker reports whether the caller is a worker that the fleet has started.
func IsFleetWorker(ctx context.Context) bool { return Of(ctx).IsFleetWorker }

// Restrict restricts a filter to the jobs visible to the caller in ctx, and returns false if no job can match.
func Restrict(ctx context.Context, f jobs.Filter) (jobs.Filter, bool) {
	requested, view := f.Owner, ViewOf(ctx)
	f.Owner = cmp.Or(view, requested)
	return f, requested == "" || requested == f.Owner
}
