package server

import (
	"context"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/api/wire"
)

// endedRequest is a request for the program jobs that ended after a cursor.
type endedRequest struct{ resultsRequest }

func (q *endedRequest) read(p *params) error {
	q.readPage(p, defaultPage)
	return nil
}

// ended serves GET /v1/ended.
func (s *resultServer) ended(ctx context.Context, req endedRequest) (api.EndedPage, error) {
	page, err := pollFeed(ctx, s.gate, req.resultsRequest, jobItemBytes, func(ctx context.Context, q jobs.ResultsQuery) (feedPage[jobs.View], error) {
		p, err := s.reader.Ended(ctx, q)
		return feedPage[jobs.View]{p.Jobs, p.Cursor, p.More, p.Restarted}, err
	})

	out := api.EndedPage{Jobs: make([]api.Job, len(page.items)), Cursor: page.cursor, More: page.more, Restarted: page.restarted}
	for i, v := range page.items {
		out.Jobs[i] = wire.JobOf(v)
	}
	return out, err
}
