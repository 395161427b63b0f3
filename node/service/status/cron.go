package status

import (
	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/web/api"
)

// explainSchedule adds to e the cron schedule that submitted a job, if any, and the scheduled time (the slot).
func (r *Reader) explainSchedule(e *api.Explanation, v *jobs.View) {
	if v.Task == nil {
		return
	}
	if schedule, slot, ok := cron.Origin(r.cfg.Cluster, v.Job, v.Task.Name); ok {
		addReason(e, "Submitted by schedule %s for the slot %s.", schedule, slot)
	}
}

func (r *Reader) failingSchedules() []api.FailingSchedule {
	if r.cfg.FailingSchedules == nil {
		return nil
	}
	var failing []api.FailingSchedule
	for _, s := range r.cfg.FailingSchedules() {
		failing = append(failing, api.FailingSchedule{Owner: s.Owner, Name: s.Name})
	}
	return failing
}
