package server

import (
	"context"
	"encoding/json"
	"time"

	"workmanager/jobs"
)

type rescheduleRequest struct {
	changeRequest
	at time.Time // zero means now
}

func (q *rescheduleRequest) read(p *params) error {
	var sub submission
	p.readCombinedOptions(&sub) // the route allows only delay and run_at
	q.at = sub.RunAt
	if p.hasBody() { // ignoring a time in the body would run the job now
		p.problems.add(jobs.Invalid("body", "body", "value_error.extra", "not allowed; give delay or run_at in the query; example: /reschedule?delay=10m"))
	}
	return q.changeRequest.read(p)
}

// rescheduleJob serves POST /v1/jobs/{id}/reschedule.
func (s *jobServer) rescheduleJob(ctx context.Context, req rescheduleRequest) (jobReply, error) {
	if s.gate.Stopping() {
		return jobReply{}, errStopping()
	}
	out, err := s.tasks.Reschedule(ctx, req.id, req.at, req.ack)
	return s.replyToChange(ctx, "reschedule", req.id, out, err)
}

// checkStartNotEmpty rejects a reschedule action whose delay or run_at is "". Once decoded, that would mean now.
func checkStartNotEmpty(body []byte) error {
	var given struct {
		Delay *string `json:"delay"`
		RunAt *string `json:"run_at"`
	}
	if err := json.Unmarshal(body, &given); err != nil {
		return translateJSONError(err, &given)
	}
	if given.Delay != nil && *given.Delay == "" {
		return jobs.Invalid("body", "delay", "value_error.missing", "is empty; give a duration such as 10m, or omit it to start now")
	}
	if given.RunAt != nil && *given.RunAt == "" {
		return jobs.Invalid("body", "run_at", "value_error.missing", "is empty; give a time with a zone, or omit it to start now")
	}
	return nil
}
