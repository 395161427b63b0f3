package server

import (
	"context"

	"workmanager/jobs"
	"workmanager/jobs/quarantine"
	"workmanager/web/api"
	"workmanager/web/server/auth"
)

// listQuarantines serves GET /v1/quarantine.
func (s *fleetServer) listQuarantines(ctx context.Context, _ emptyRequest) (api.QuarantineList, error) {
	return s.quarantine.QuarantineList(ctx)
}

// quarantineCommand is an operator's command to add or lift a quarantine.
type quarantineCommand struct{ do, worker, reason string }

func (q *quarantineCommand) read(p *params) error {
	var given bool
	switch q.do, given = p.get("do"); {
	case !given:
		p.problems.add(errMissing("query", "do", "add or lift"))
	case q.do != api.QuarantineAdd && q.do != api.QuarantineLift:
		p.problems.add(jobs.Invalid("query", "do", "value_error.const", "value is not add or lift: %q", jobs.Clip(q.do)))
	}
	if q.worker, given = p.get("worker"); !given {
		p.problems.add(errMissing("query", "worker", "the name of a worker"))
	} else if err := quarantine.CheckWorker("query", q.worker); err != nil {
		p.problems.add(err)
	}
	q.reason, _ = p.get("reason")
	p.problems.add(quarantine.CheckReason("query", q.reason))
	return nil
}

// orderQuarantine serves POST /v1/quarantine, and returns the updated list.
func (s *fleetServer) orderQuarantine(ctx context.Context, req quarantineCommand) (api.QuarantineList, error) {
	by := ""
	if c, known := auth.CallerOf(ctx); known {
		by = c.Name
	}
	what := "quarantine"
	if req.do == api.QuarantineLift {
		what = "lift"
	}
	err := s.quarantine.OrderQuarantine(ctx, req.do, req.worker, by, req.reason)
	s.audit.Action(ctx, what, req.worker, err)
	if err != nil {
		return api.QuarantineList{}, err
	}
	return s.listQuarantines(ctx, emptyRequest{})
}
