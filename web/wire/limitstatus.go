package wire

import (
	"workmanager/jobs"
	"workmanager/web/api"
)

// LimitStatusOf returns the API form of a kind's limit, or nil for none.
func LimitStatusOf(l *jobs.KindLimit) *api.KindLimit {
	if l == nil {
		return nil
	}
	out := &api.KindLimit{Concurrency: l.Concurrency}
	if l.Rate.Count > 0 {
		out.Rate = l.Rate.String()
	}
	return out
}
