package server

import (
	"context"
	"net/http"
	"net/netip"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server/admission"
)

// Instances authenticates workers on EC2, which have no secret, by the state of their
// instance. It is safe for concurrent use.
type Instances interface {
	// Admit returns a credential for the worker on an instance. slot is the position in the fleet that the
	// instance claims to have, or -1, and from is the address of the request. The error is a *jobs.Error,
	// with CodeForbidden if a retry cannot help.
	Admit(ctx context.Context, instance string, slot int, from netip.Addr) (credential string, ends time.Time, err error)
}

// enrolInstance serves POST /worker/enrol/instance. It uses the connection's address, since a
// client can forge a header.
func (s *loginServer) enrolInstance(w http.ResponseWriter, r *http.Request) error {
	if s.instances == nil || s.keeper == nil || !s.keeper.Tokens() {
		return jobs.Errorf(jobs.CodeNoRoute, "%s: this node has no EC2 fleet, or requires no credentials from workers", r.URL.Path)
	}
	var req api.EnrolInstanceRequest
	if err := s.transport.decode(w, r, maxFormBytes, &req); err != nil {
		return err
	}
	if err := validateStruct("body", &req); err != nil {
		return err
	}
	if admission.IsForwarded(r) {
		return jobs.Errorf(jobs.CodeForbidden, "an instance cannot enrol through a proxy; set --worker-node to the nodes' own addresses")
	}
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	if err != nil {
		return jobs.Errorf(jobs.CodeForbidden, "the address of the client is unknown")
	}
	slot := -1
	if req.Slot != nil {
		slot = *req.Slot
	}
	credential, ends, err := s.instances.Admit(r.Context(), req.Instance, slot, from.Addr().Unmap())
	if err != nil {
		return err
	}
	return s.replyCredential(w, r, req.Instance, credential, ends)
}
