// Package purpose defines the context value that distinguishes new work from the work that relieves a limit.
//
// A job must store its output before its input is freed. So new jobs stop short of each limit on bytes, and leave a
// margin in which the jobs that filled the limit can complete.
package purpose

import "context"

// Purpose is why a job or a blob is stored. Its value is its margin, in thirty-seconds of a limit on bytes.
type Purpose int64

const (
	// Output is an output, or another blob that may use a whole limit.
	Output Purpose = 0
	// FollowUp is a job that a running job submits, and cannot end without. Any caller may claim that.
	FollowUp Purpose = 1
	// NewJob is an input or an attached file.
	NewJob Purpose = 2
)

// Margin returns the part of a limit that p leaves free.
func (p Purpose) Margin(limit int64) int64 { return limit / 32 * int64(p) }

// Limit returns the total usage up to which p may fill a limit. others is the usage apart from the blobs to be stored.
// If that is zero, no margin applies, because a large input could otherwise never be stored.
func (p Purpose) Limit(limit, others int64) int64 {
	if others == 0 {
		return limit
	}
	return limit - p.Margin(limit)
}

// JobLimit returns how many open jobs p may fill a limit with. A count is not a physical limit, so follow-ups exceed it.
func (p Purpose) JobLimit(limit int64) int64 {
	if p != FollowUp {
		return limit
	}
	return max(limit+limit/16+1, limit) // the sum may overflow
}

type key struct{}

// With returns a context whose uploads and submits have the purpose p.
func With(ctx context.Context, p Purpose) context.Context {
	return context.WithValue(ctx, key{}, p)
}

// Of returns the purpose in ctx, or NewJob if it has none.
func Of(ctx context.Context) Purpose {
	if p, ok := ctx.Value(key{}).(Purpose); ok {
		return p
	}
	return NewJob
}
