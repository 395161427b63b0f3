package server

import (
	"math"
	"net/http"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/api/wire"
)

// maxListedChildren bounds the response of GET /v1/jobs/{id}/children.
const maxListedChildren = 100

// children serves GET /v1/jobs/{id}/children.
func (s *stepServer) children(w http.ResponseWriter, p *params, parent *jobs.Job) error {
	offset := p.number("offset", 0, 0, math.MaxInt32)
	if err := p.problems.err(); err != nil {
		return err
	}
	if err := s.transport.allowanceOf(w, p.r).Reserve(p.r.Context(), maxListedChildren*jobItemBytes); err != nil {
		return err
	}
	page, total, err := s.steps.Children(p.r.Context(), parent, offset, maxListedChildren)
	if err != nil {
		return err
	}
	list := api.ChildList{Jobs: make([]api.Job, len(page)), Total: total}
	for i, v := range page {
		list.Jobs[i] = wire.JobOf(v)
	}
	return s.transport.reply(w, p.r, &list)
}
