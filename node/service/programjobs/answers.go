package programjobs

import (
	"cmp"
	"context"
	"io"
	"time"

	"workmanager/jobs"
)

// Each node accepts only the first answer to a name, but the two nodes may accept different ones at the same time. The
// merge then keeps one of them. The peer's acknowledgment does not report which, and can overtake the peer's own answer. So a
// node looks the answer up at the peer before it confirms or serves it.

const reasonAnswerUnconfirmed = "peer_timeout: the peer did not report whether it has another answer"

// Answer stores an answer, unless the job has another one with that name. An answer that is durable at both nodes is final.
func (s *Steps) Answer(ctx context.Context, parent *jobs.Job, name string, value io.Reader) (jobs.Outcome, error) {
	var spec jobs.TaskSpec
	out, err := s.storeValue(ctx, parent, value, func(u jobs.Upload) jobs.TaskSpec {
		spec = jobs.AnswerSpec(parent, name, u)
		return spec
	})

	errOtherAnswer := jobs.Errorf(jobs.CodeConflict, "job %s has another answer to %q, or its wait has timed out", parent.ID, name)
	switch {
	case jobs.CodeOf(err) == jobs.CodeParentEnded, out.Job.IsFinal(): // the job has ended, before or during the request
		return s.findRepeat(ctx, &spec, err)
	case jobs.CodeOf(err) == jobs.CodeConflict:
		return out, errOtherAnswer
	case err != nil:
		return out, err
	}

	isOverruled, err := s.isOverruled(ctx, &out.Job)
	if isOverruled {
		return out, errOtherAnswer
	}
	if err != nil && out.Durability.Both {
		out.Durability = jobs.Durability{Reason: reasonAnswerUnconfirmed}
	}
	return out, nil
}

// findRepeat returns the stored answer that equals spec, if its job has completed. Otherwise it returns refusal. The row of
// an answer keeps the hash of a deleted value, until a purge.
func (s *Steps) findRepeat(ctx context.Context, spec *jobs.TaskSpec, refusal error) (jobs.Outcome, error) {
	given, _, specErr := spec.Job()
	stored, _, rowErr := s.taskTable.Row(ctx, spec.ID)
	parent, _, parentErr := s.taskTable.Job(ctx, spec.Action.Parent)
	if err := cmp.Or(specErr, rowErr, parentErr, s.checkArrived(&parent)); err != nil {
		return jobs.Outcome{}, err
	}

	if parent.Rank != jobs.Completed || stored.Job.V1 != given.V1 {
		return jobs.Outcome{}, refusal
	}
	return jobs.Outcome{Job: stored.Job, Durability: s.commit.Durability(&stored)}, nil
}

// checkKept returns an error if the peer has overruled an answer, or may still do so. It does not wait for a peer that is
// down or behind.
func (s *Steps) checkKept(ctx context.Context, answer *jobs.Row) error {
	isMerged := s.pair.Replicated(answer.LSeq).Both || s.pair.HasRow(ctx, answer.Job.ID, answer.LSeq).Both
	isOverruled, err := s.isOverruled(ctx, &answer.Job)

	isInSync := s.pair.Unsynced() == "" && !s.pair.PeerCursor().Refilling()
	isConfirmed := isMerged && err == nil
	isPending := isInSync && !isConfirmed
	if isOverruled || isPending {
		return jobs.Errorf(jobs.CodeUnavailable, "the peer has not confirmed this answer, and may have another: try again, or use the peer").Retry(time.Second)
	}
	return nil
}

// isOverruled reports whether the peer has another answer that wins the merge. It fails if the peer is unreachable.
func (s *Steps) isOverruled(ctx context.Context, answer *jobs.Job) (bool, error) {
	theirs, found, err := s.pair.Find(ctx, answer.ID)
	return found && jobs.Conflict(*answer, jobs.Merge(*answer, theirs.Job)), err
}
