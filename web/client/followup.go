package client

import (
	"context"
	"sync/atomic"

	"workmanager/jobs"
)

// maxFollowUps is how many of an attempt's jobs are follow-ups, which a node accepts a little beyond its limits. A
// handler that submits more is a producer, and must leave that margin to the others.
const maxFollowUps = 10

// followUps counts the jobs that an attempt submits. It is nil outside a handler, where no job is a follow-up.
type followUps struct {
	job       jobs.ID
	submitted atomic.Int64
	hasEnded  atomic.Bool
}

type followUpsKey struct{}

// withFollowUps returns the context for a job's handler, and a function to call when the attempt has ended.
func withFollowUps(ctx context.Context, job jobs.ID) (_ context.Context, end func()) {
	f := &followUps{job: job}
	return context.WithValue(ctx, followUpsKey{}, f), func() { f.hasEnded.Store(true) }
}

func followUpsOf(ctx context.Context) *followUps {
	f, _ := ctx.Value(followUpsKey{}).(*followUps)
	if f == nil || f.hasEnded.Load() { // a goroutine may keep the handler's context
		return nil
	}
	return f
}

// take counts n jobs, and reports whether all are follow-ups.
func (f *followUps) take(n int) bool {
	return f != nil && !f.hasEnded.Load() && f.submitted.Add(int64(n)) <= maxFollowUps
}

// hasNext reports whether the next job would be a follow-up.
func (f *followUps) hasNext() bool {
	return f != nil && f.submitted.Load() < maxFollowUps
}
