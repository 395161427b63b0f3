package programjobs

import (
	"context"

	"workmanager/jobs"
)

// Adopt turns a job into a child of spec.Action.Parent: it sets the ID for the key, and the parent's owner, label and
// priority.
func (s *Steps) Adopt(ctx context.Context, spec *jobs.TaskSpec, key string) error {
	if err := spec.CheckChild(key); err != nil {
		return err
	}
	parent, err := s.Parent(ctx, spec.Action.Parent)
	if err != nil {
		return err
	}
	if parent.IsFinal() {
		return jobs.ErrParentEnded(&parent)
	}

	task, _, err := s.taskTable.Task(ctx, parent.ID)
	if err != nil {
		return err
	}
	spec.ID, spec.Owner = jobs.ChildID(parent.ID, key), parent.Owner
	spec.Tags.Label, spec.Priority = task.Tags.Label, int(parent.Priority)

	// The store finds a family by its hidden rows. If there is none, add a wait for an attempt that never runs.
	hasHiddenRows, err := s.steps.HasHiddenRows(ctx, parent.ID)
	if err == nil && !hasHiddenRows {
		_, err = s.Wait(ctx, &parent, 0, new(jobs.Wait))
	}
	return err
}

// Children returns up to limit children of a job from an offset on, and their total.
func (s *Steps) Children(ctx context.Context, parent *jobs.Job, offset, limit int) ([]jobs.View, int, error) {
	rows, total, err := s.steps.Children(ctx, parent.ID, offset, limit)
	if err != nil {
		return nil, 0, err
	}
	views := make([]jobs.View, len(rows))
	for i := range rows {
		views[i] = jobs.View{Job: rows[i].Job, Durability: s.commit.Durability(&rows[i])}
	}
	return views, total, s.commit.AttachTasks(ctx, views)
}
