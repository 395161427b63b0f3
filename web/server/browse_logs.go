package server

import (
	"context"
	"net/http"

	"workmanager/jobs"
	"workmanager/web/api"
)

// maxLogUploadBody fits both streams of an api.LogUpload in base64.
const maxLogUploadBody = 3 * jobs.MaxLiveLogBytes

type logsRequest struct {
	id    jobs.ID
	after string
}

func (q *logsRequest) read(p *params) (err error) {
	q.after, _ = p.get("after")
	q.id, err = p.id()
	return err
}

// jobLogs serves GET /v1/jobs/{id}/logs.
func (s *browseServer) jobLogs(ctx context.Context, req logsRequest) (api.JobLogs, error) {
	logs, err := s.browser.Logs(ctx, req.id, req.after) // may wait for the log, so memory is reserved only afterwards
	if err != nil {
		return logs, err
	}
	return logs, reserve(ctx, len(logs.Stdout.Data)+len(logs.Stderr.Data), decodedFactor)
}

// uploadLog serves POST /v1/runs/logs, with which "workmanager run" sends the live log of a watched job.
func (s *browseServer) uploadLog(ctx context.Context, up api.LogUpload) (api.LogReceipt, error) {
	id, err := jobs.ParseID(up.ID)
	if err != nil {
		return api.LogReceipt{}, jobs.Invalid("body", "id", "value_error.uuid", "invalid job ID %q", jobs.Clip(up.ID))
	}
	return s.browser.UploadLog(ctx, id, up)
}

// uploadLog serves POST /v1/leases/{ticket}/log, with which a worker sends the live log of a watched job.
func (s *leaseServer) uploadLog(w http.ResponseWriter, r *http.Request) error {
	l, err := s.tasks.CurrentLease(r.Context(), r.PathValue("ticket"))
	if err != nil {
		return err
	}
	var up api.LeaseLog
	if err := s.transport.decode(w, r, maxLogUploadBody, &up); err != nil {
		return err
	}
	if err := validateStruct("body", &up); err != nil {
		return err
	}
	receipt := s.browser.UploadLeaseLog(&l, up)
	return s.transport.reply(w, r, &receipt)
}
