package web

import (
	"context"

	"workmanager/jobs"
)

// lostWorkerSearch is the error text for which idle Celery workers poll. The store finds it through its tallies.
const lostWorkerSearch = "the job may be killing its worker"

// withSlot wraps a function that lists or counts jobs, so that it holds a slot of Browser.Admit. A request has reserved
// no memory while it waits, and has released the slot when its response is written.
func withSlot[Req, Resp any](b Browser, isScan func(Req) bool, f func(context.Context, Req) (Resp, error)) func(context.Context, Req) (Resp, error) {
	return func(ctx context.Context, req Req) (none Resp, _ error) {
		release, err := b.Admit(ctx, isScan(req))
		if err != nil {
			return none, err
		}
		defer release()
		return f(ctx, req)
	}
}

func isListScan(q listRequest) bool {
	if q.filter == nil {
		return q.idSuffix != nil
	}
	return q.filter.Sort != "" || q.filter.ByError() && !isLostWorkerSearch(q.filter)
}

// isKindsScan takes the list of all kinds for a lookup, because Celery's probe of 0.8.0 requests it.
func isKindsScan(q groupRequest) bool { return q.filter.ByError() }

func isFailuresScan(q failuresRequest) bool { return !isLostWorkerSearch(&q.filter) }

func isAlwaysScan[Req any](Req) bool { return true }

func isLostWorkerSearch(f *jobs.Filter) bool {
	return f.Error == lostWorkerSearch && len(f.ErrorKeys) == 0
}
