package server

import (
	"context"
	"math"
	"strconv"

	"workmanager/jobs"
	"workmanager/web/api"
)

type timelineRequest struct{ query api.TimelineQuery }

func (req *timelineRequest) read(p *params) error {
	q := &req.query
	q.Run, _ = p.get("run")
	q.Owner, _ = p.get("owner")
	q.Host, _ = p.get("host")
	if q.Run == "" {
		p.problems.add(errMissing("query", "run", "GET /v1/runs lists the runs"))
	}
	_, err := filterOf("query", &api.JobFilter{Run: q.Run, Owner: q.Owner})
	p.problems.add(err)
	if q.From, q.To = p.axisSeconds("from"), p.axisSeconds("to"); q.To > 0 && q.To <= q.From {
		p.problems.add(jobs.Invalid("query", "to", "value_error.number", "%v is not after from, which is %v", q.To, q.From))
	}
	q.Limit = p.number("limit", api.DefaultTimelineBars, api.DefaultTimelineBars, api.MaxTimelineBars)
	q.Failures = p.number("failures", api.DefaultTimelineFailures, 1, api.MaxTimelineFailures)
	return nil
}

// axisSeconds reads an optional position on the axis of a timeline.
func (p *params) axisSeconds(name string) float64 {
	v, ok := p.get(name)
	if !ok {
		return 0
	}
	s, err := strconv.ParseFloat(v, 64)
	if err != nil || s < 0 || math.IsNaN(s) || math.IsInf(s, 0) {
		p.problems.add(jobs.Invalid("query", name, "type_error.float", "invalid position %q; give the seconds since the first attempt, such as 12.5", jobs.Clip(v)))
		return 0
	}
	return s
}

// timeline serves GET /v1/timeline.
func (s *browseServer) timeline(ctx context.Context, req timelineRequest) (api.Timeline, error) {
	if err := reserve(ctx, req.query.Limit+req.query.Failures, barItemBytes); err != nil {
		return api.Timeline{}, err
	}
	return s.browser.Timeline(ctx, req.query)
}
