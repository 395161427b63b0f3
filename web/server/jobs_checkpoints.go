package server

import (
	"context"

	"workmanager/jobs"
	"workmanager/jobs/receipt"
	"workmanager/web/api"
)

// jobIDRequest is a request whose only parameter is a job ID.
type jobIDRequest struct{ id jobs.ID }

func (q *jobIDRequest) read(p *params) (err error) {
	q.id, err = p.id()
	return err
}

// checkpoints serves GET /v1/jobs/{id}/checkpoints.
func (s *jobServer) checkpoints(ctx context.Context, req jobIDRequest) (api.Checkpoints, error) {
	v, err := s.reader.Job(ctx, req.id, 0)
	if err != nil {
		return api.Checkpoints{}, err
	}
	ladder := v.Ladder()
	out := api.Checkpoints{Checkpoints: make([]api.Checkpoint, len(ladder))}
	for i, p := range ladder {
		out.Checkpoints[i] = api.Checkpoint{Done: p.Done, Value: p.Value.String()}
	}
	return out, nil
}

// receipt serves GET /v1/jobs/{id}/receipt.
func (s *jobServer) receipt(ctx context.Context, req jobIDRequest) (receipt.Signed, error) {
	v, err := s.reader.Job(ctx, req.id, 0)
	if err != nil {
		return receipt.Signed{}, err
	}
	return s.sign(v.Job)
}
