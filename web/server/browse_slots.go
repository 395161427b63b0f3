package server

import (
	"context"

	"workmanager/jobs"
)

// withSlot wraps a function that lists or counts jobs, so that it holds a slot of Browser.Admit. A request has reserved
// no memory while it waits, and has released the slot when its response is written.
func withSlot[Req, Resp any](b Browser, cost func(Req) jobs.ReadCost, f func(context.Context, Req) (Resp, error)) func(context.Context, Req) (Resp, error) {
	return func(ctx context.Context, req Req) (none Resp, _ error) {
		release, err := b.Admit(ctx, cost(req))
		if err != nil {
			return none, err
		}
		defer release()
		return f(ctx, req)
	}
}

func listCost(q listRequest) jobs.ReadCost {
	if q.idSuffix != nil {
		return jobs.CostScan
	}
	return q.filter.Cost()
}

// kindsCost is the cost of the filter, so the list of all kinds counts as a lookup.
func kindsCost(q groupRequest) jobs.ReadCost { return q.filter.Cost() }

func failuresCost(q failuresRequest) jobs.ReadCost {
	if !q.filter.ByError() { // the request summarizes every error
		return jobs.CostScan
	}
	return q.filter.Cost()
}

func scanCost[Req any](Req) jobs.ReadCost { return jobs.CostScan }
