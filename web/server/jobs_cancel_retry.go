package server

import (
	"context"
	"net/http"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/web/api"
	"workmanager/web/server/auth"
)

// changeRequest names a job to cancel, retry or reschedule. ack is whether the change must reach both nodes' disks.
type changeRequest struct {
	id  jobs.ID
	ack jobs.Ack
}

func (q *changeRequest) read(p *params) (err error) {
	q.ack = p.ack()
	q.id, err = p.id()
	return err
}

type cancelRequest struct {
	changeRequest
	purge bool // also erase the job's data and result
}

func (q *cancelRequest) read(p *params) error {
	q.purge = p.flag("purge")
	return q.changeRequest.read(p)
}

type retryRequest struct {
	changeRequest
	redo string // see api.ActionRequest.Redo
}

func (q *retryRequest) read(p *params) error {
	redo, isGiven := p.get("redo")
	if isGiven && redo == "" {
		p.problems.add(jobs.Invalid("query", "redo", "value_error.missing", "is empty; give the name of a failed step, or a pattern such as 'page *'"))
	}
	p.problems.add(checkRedo("query", redo))

	q.redo = redo
	return q.changeRequest.read(p)
}

// checkRedo returns an error unless a pattern could match the name of a step.
func checkRedo(where, pattern string) error {
	if len(pattern) > jobs.MaxNameBytes || !utf8.ValidString(pattern) {
		return jobs.Invalid(where, "redo", "value_error.str", "%q is not up to %d bytes of UTF-8, as a step's name is", jobs.Clip(pattern), jobs.MaxNameBytes)
	}
	return nil
}

// jobReply is an updated job. durability is whether the change is on both nodes' disks, as ack may demand.
type jobReply struct {
	api.Job
	durability jobs.Durability
}

func (c *jobReply) setHeader(h http.Header) { setDurability(h, c.durability) }

// cancelJob serves DELETE /v1/jobs/{id}. Without purge, a finished job is returned unchanged, with 200.
func (s *jobServer) cancelJob(ctx context.Context, req cancelRequest) (jobReply, error) {
	if s.gate.Stopping() {
		return jobReply{}, errStopping()
	}
	action := "cancel"
	if req.purge {
		action = "purge"
	}
	out, err := s.queue.Cancel(ctx, []jobs.ID{req.id}, req.purge, req.ack)
	return s.replyToChange(ctx, action, req.id, out, err)
}

// replyToChange builds the response to a change, and audits an operator's request.
func (s *jobServer) replyToChange(ctx context.Context, action string, id jobs.ID, out []jobs.Outcome, err error) (jobReply, error) {
	if err == nil {
		err = out[0].Err
	}
	if c, known := auth.CallerOf(ctx); known && c.Role == auth.Operator { // clients' requests would flood the log
		kind := ""
		if err == nil {
			kind = out[0].Job.Kind
		}
		s.audit.JobAction(ctx, action, id.String(), kind, err)
	}
	if err != nil {
		return jobReply{}, err
	}
	return jobReply{Job: jobAfterWrite(ctx, s.reader, out[0]), durability: out[0].Durability}, nil
}

// retryJob serves POST /v1/jobs/{id}/retry.
func (s *jobServer) retryJob(ctx context.Context, req retryRequest) (jobReply, error) {
	if s.gate.Stopping() {
		return jobReply{}, errStopping()
	}

	action := "retry"
	if req.redo != "" {
		action = "redo"
		if err := s.steps.Redo(ctx, req.id, req.redo); err != nil {
			return s.replyToChange(ctx, action, req.id, nil, err)
		}
	}
	out, err := s.queue.Retry(ctx, []jobs.ID{req.id}, req.ack)
	return s.replyToChange(ctx, action, req.id, out, err)
}
