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

// WithEnrolled marks ctx as belonging to an enrolled worker, which may run registered programs.
// Only this project's tests call it.
func WithEnrolled(ctx context.Context) context.Context { return WithWorker(ctx, "") }

// WithWorker is like WithEnrolled, and also records the worker's name.
func WithWorker(ctx context.Context, name string) context.Context {
	r := Of(ctx)
	r.IsEnrolled = true
	r.Worker = name
	return With(ctx, r)
}

// Enrolled reports whether ctx comes from WithEnrolled or WithWorker.
func Enrolled(ctx context.Context) bool { return Of(ctx).IsEnrolled }

// WorkerOf returns the name given to WithWorker, or "".
func WorkerOf(ctx context.Context) string { return Of(ctx).Worker }

// WithFleetWorker is like WithWorker for a worker that the fleet has started, which may run handler programs.
// Only this project's tests call it.
func WithFleetWorker(ctx context.Context, name string) context.Context {
	r := Of(ctx)
	r.IsEnrolled = true
	r.IsFleetWorker = true
	r.Worker = name
	return With(ctx, r)
}

// IsFleetWorker reports whether ctx comes from WithFleetWorker.
func IsFleetWorker(ctx context.Context) bool { return Of(ctx).IsFleetWorker }

// Restrict restricts a filter to the jobs visible to the caller in ctx, and returns false if no job can match.
func Restrict(ctx context.Context, f jobs.Filter) (jobs.Filter, bool) {
	requested, view := f.Owner, ViewOf(ctx)
	f.Owner = cmp.Or(view, requested)
	return f, requested == "" || requested == f.Owner
}
