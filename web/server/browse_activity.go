package server

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// activityBytes is the memory reserved for the job statistics that one request reads.
const activityBytes = 2 << 20

type activityRequest struct {
	kind string
	Span string `json:"span" validate:"omitempty,oneof=1h 24h"`
}

func (q *activityRequest) read(p *params) error {
	q.kind = p.r.PathValue("kind")
	q.Span, _ = p.get("span")
	return jobs.CheckKind("path", q.kind)
}

// kindActivity serves GET /v1/kinds/{kind}/activity.
func (s *browseServer) kindActivity(ctx context.Context, req activityRequest) (api.KindActivity, error) {
	if err := reserve(ctx, 1, activityBytes); err != nil {
		return api.KindActivity{}, err
	}
	if req.Span == "24h" {
		return s.browser.Activity(ctx, req.kind, 24*time.Hour, 30*time.Minute)
	}
	return s.browser.Activity(ctx, req.kind, time.Hour, time.Minute)
}
