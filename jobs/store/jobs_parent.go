package store

import (
	"cmp"
	"context"

	"workmanager/jobs"
	"workmanager/jobs/rights"
	"workmanager/jobs/space"
)

// submitter describes the sender of a submit, as read from its context.
type submitter struct {
	purpose space.Purpose
	parent  jobs.ID // see jobs.WithParent
	view    string  // see rights.ViewOf
}

// submitterOf returns the submitter of ctx. parent replaces the context's parent, unless it is zero.
func submitterOf(ctx context.Context, parent jobs.ID) submitter {
	return submitter{space.PurposeOf(ctx), cmp.Or(parent, jobs.ParentOf(ctx)), rights.ViewOf(ctx)}
}

// checkParent returns a refusal if the submitter's parent is purged, or is cancelled and has the given owner and group.
// The check shares the submit's transaction, so no job is stored after the commit of the purge or the cancel.
func (w *intakeWriter) checkParent(by submitter, owner, group string) (refusal, err error) {
	if by.parent == (jobs.ID{}) {
		return nil, nil
	}
	r, found, err := w.rows.get(by.parent)
	parent := &r.job
	isForeign := by.view != "" && by.view != parent.Owner
	if err != nil || !found || isForeign || jobs.Reserved(parent.Kind) {
		return nil, err
	}

	if parent.Purged {
		return jobs.Errorf(jobs.CodeParentEnded, "job %s was purged, so its handler can submit no more jobs; stop the handler", parent.ID), nil
	}
	if parent.Rank != jobs.Cancelled || group == "" || owner != parent.Owner {
		return nil, nil
	}

	t, found, err := w.tasks.get(r.n)
	if err != nil || !found || t.Group.Key != group {
		return nil, err
	}
	return jobs.Errorf(jobs.CodeParentEnded, "job %s was cancelled, so its handler can add no job to its group; submit a clean-up without the group", parent.ID), nil
}
