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
	return &api.KindLimit{Concurrency: l.Concurrency, Rate: l.Rate.String()}
}
