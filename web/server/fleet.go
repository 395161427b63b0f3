package server

import (
	"context"
	"net/url"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server/admission"
)

// fleetServer serves the operators' routes for instances and quarantined workers.
type fleetServer struct {
	audit      *admission.AuditLog
	fleet      Fleet // may be nil
	quarantine Quarantiner
	snapshot   func(context.Context) (api.Status, error)
}

// getFleet serves GET /v1/fleet.
func (s *fleetServer) getFleet(ctx context.Context, _ emptyRequest) (api.FleetStatus, error) {
	if s.fleet == nil {
		st, err := s.snapshot(ctx)
		return st.Fleet, err
	}
	f, err := s.fleet.Fleet(ctx)
	if f.Instances == nil {
		f.Instances = []api.Instance{}
	}
	return f, err
}

// fleetCommand is an operator's command to the fleet.
type fleetCommand struct {
	do, instance string

	// For api.FleetRollout:
	registration jobs.ID // ID of the program version whose rollout is awaited
	caller       string  // tells apart the callers that wait for the same version
}

const (
	maxInstanceIDBytes = 128 // maximum length of an instance ID, in bytes
	maxCallerBytes     = 32
)

func (q *fleetCommand) read(p *params) error {
	var given bool
	if q.do, given = p.get("do"); !given {
		p.problems.add(errMissing("query", "do", "drain, terminate, pause, resume or rollout"))
		return nil
	}

	q.instance, given = p.get("instance")
	switch q.do {
	case api.FleetDrain, api.FleetTerminate:
		if q.instance == "" {
			p.problems.add(errMissing("query", "instance", "the ID of an instance"))
		}
	case api.FleetPause, api.FleetResume, api.FleetRollout:
		if given {
			p.problems.add(jobs.Invalid("query", "instance", "value_error.extra", "%s applies to the whole fleet", q.do))
		}
	default:
		p.problems.add(jobs.Invalid("query", "do", "value_error.const", "value is not drain, terminate, pause, resume or rollout: %q", jobs.Clip(q.do)))
	}
	if len(q.instance) > maxInstanceIDBytes {
		p.problems.add(jobs.Invalid("query", "instance", "value_error.any_str.max_length", "is longer than %d bytes", maxInstanceIDBytes))
	}

	if q.do == api.FleetRollout {
		q.registration = p.registration()
		q.caller, _ = p.get("caller")
	}
	if len(q.caller) > maxCallerBytes {
		p.problems.add(jobs.Invalid("query", "caller", "value_error.any_str.max_length", "is longer than %d bytes", maxCallerBytes))
	}

	return nil
}

// orderFleet serves POST /v1/fleet, and returns the fleet's state after the command.
func (s *fleetServer) orderFleet(ctx context.Context, req fleetCommand) (api.FleetStatus, error) {
	if s.fleet == nil {
		return api.FleetStatus{}, jobs.Errorf(jobs.CodeNotFound, "this node has no fleet")
	}
	if req.do == api.FleetRollout {
		return s.awaitRollout(ctx, req)
	}
	err := s.fleet.Order(ctx, req.do, req.instance)
	s.audit.Action(ctx, req.do, req.instance, err)
	if err != nil {
		return api.FleetStatus{}, err
	}
	return s.getFleet(ctx, emptyRequest{})
}

// awaitRollout serves api.FleetRollout. Callers poll it, so it is not audited; the program's registration is.
func (s *fleetServer) awaitRollout(ctx context.Context, req fleetCommand) (api.FleetStatus, error) {
	// req.caller tells apart the callers that wait for the same version. It is escaped because it is later encoded as
	// JSON, which cannot carry arbitrary bytes.
	rollout, err := s.fleet.AwaitRollout(ctx, req.registration, url.QueryEscape(req.caller))
	if err != nil {
		return api.FleetStatus{}, err
	}
	f, err := s.getFleet(ctx, emptyRequest{})
	f.Rollout = rollout
	return f, err
}
