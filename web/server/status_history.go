package server

import (
	"context"

	"workmanager/jobs"
	"workmanager/web/api"
)

// Insight provides the history of the queue, and explanations of jobs' states.
type Insight interface {
	// History returns the queue's history for the last hour, or for the last day if day is set.
	History(day bool) api.History
	// Explain returns the reason for a job's state and for any delay.
	Explain(ctx context.Context, id jobs.ID) (api.Explanation, error)
}

// historyRequest selects the history of the last hour or the last day.
type historyRequest struct {
	Span string `json:"span" validate:"omitempty,oneof=1h 24h"`
}

func (q *historyRequest) read(p *params) error {
	q.Span, _ = p.get("span")
	return nil
}

// history serves GET /v1/history.
func (s *statusServer) history(_ context.Context, req historyRequest) (api.History, error) {
	return s.insight.History(req.Span == "24h"), nil
}

// explain serves GET /v1/jobs/{id}/explain.
func (s *statusServer) explain(ctx context.Context, req jobIDRequest) (api.Explanation, error) {
	return s.insight.Explain(ctx, req.id)
}
