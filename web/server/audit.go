package server

import (
	"context"

	"workmanager/web/api"
	"workmanager/web/server/admission"
)

// defaultAuditLimit is the number of entries in a response, unless the request has a limit.
const defaultAuditLimit = 100

// auditRequest holds the parameters of GET /v1/audit.
type auditRequest struct{ limit int }

func (q *auditRequest) read(p *params) error {
	q.limit = p.number("limit", defaultAuditLimit, 1, admission.MaxAuditEntries)
	return nil
}

// listAudit returns the handler of GET /v1/audit.
func listAudit(log *admission.AuditLog) func(context.Context, auditRequest) (api.AuditLog, error) {
	return func(_ context.Context, req auditRequest) (api.AuditLog, error) {
		return log.Newest(req.limit), nil
	}
}
