package server

import (
	"context"

	"workmanager/jobs"
	"workmanager/web/api"
)

type failuresRequest struct{ groupRequest }

func (q *failuresRequest) read(p *params) error {
	in := p.filter()
	switch in.State {
	case "", string(jobs.StateFailed), string(jobs.WaitRetrying):
	default:
		p.problems.add(jobs.Invalid("query", "state", "value_error.const", "%s jobs have no error; give the state failed or retrying", jobs.Clip(in.State)))
	}

	return q.groupRequest.read(p)
}

// listFailures serves GET /v1/failures.
func (s *browseServer) listFailures(ctx context.Context, req failuresRequest) (api.FailureList, error) {
	return groupHandler(s.browser, Browser.Failures)(ctx, req.groupRequest)
}
