package browse

import (
	"context"
	"fmt"

	"workmanager/jobs"
	"workmanager/web/api"
)

// A purge that names a state makes room, and its caller may not know which of the jobs are children. So it spares an ended
// child whose parent may run again, and would then read the child's outcome. Any other purge must erase all that it selects.

// sparesChildren reports whether the action is a purge that names a state.
func (a *action) sparesChildren() bool {
	namesState := a.state != "" || len(a.states) > 0
	return a.Do == api.DoPurge && namesState
}

// checkNeeded returns an error if the action must spare a child. The check need not be part of the commit: a parent never
// gets its steps back, and stateGuard refuses a child that has changed its state.
func (b *Browser) checkNeeded(ctx context.Context, a *action, v *jobs.View) error {
	if !a.sparesChildren() || !v.Ended() || v.Task == nil || v.Task.Parent == (jobs.ID{}) {
		return nil
	}

	parent := v.Task.Parent
	if _, isKnown := a.mayRunAgain[parent]; !isKnown {
		mayRunAgain, err := b.Store.Steps.HasHiddenRows(ctx, parent)
		if err != nil {
			return err
		}
		a.mayRunAgain[parent] = mayRunAgain
	}
	if a.mayRunAgain[parent] {
		return fmt.Errorf("job %s is a child of job %s, and stays while that job may run again; a purge of the parent erases both", v.ID, parent)
	}
	return nil
}
