package store

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

func TestReschedule_refusesAJobThatWaits(t *testing.T) {
	s := newStepStore(t)
	const day = 24 * 60 * 60
	for want, wait := range map[string]jobs.Wait{
		`waits for the answer "approval", and would only wait again; give it with 'workmanager job answer'`: {Answers: []string{"approval"}, Timeout: day},
		`sleeps, and would only sleep again; end the sleep "pause" with 'workmanager job answer'`:           {Answers: []string{"pause"}, Sleep: true, Timeout: day},
		"waits for 3 child jobs, and would only wait again":                                                 {Children: map[string]int{"k": 3}},
	} {
		id, _ := s.newParent("")
		s.suspend(id, 0, wait)
		due := s.taskOf(id).Due

		for _, at := range []time.Time{{}, s.now.Add(time.Hour)} {
			err := jobstest.Must(s.TaskTable.Reschedule(t.Context(), []jobs.ID{id}, jobs.WaitSnoozed, at))[0].Err
			if jobs.CodeOf(err) != jobs.CodeConflict || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want a conflict with %q", err, want)
			}
		}
		if task := s.taskOf(id); task.WaitsFor() == nil || !task.Due.Equal(due) {
			t.Errorf("after the refusal %q, the job is %+v", want, task)
		}
	}
}

func TestReschedule_movesAPlainSnoozeAfterAWait(t *testing.T) {
	s := newStepStore(t)
	id, _ := s.newParent("")
	s.suspend(id, 0, jobs.Wait{Answers: []string{"approval"}, Timeout: 60})
	s.advance(jobs.MaxRetryDelay)

	lease := jobstest.Must(s.Leases.LeaseJob(t.Context(), id, "w", time.Hour))
	jobstest.Must(s.Leases.Report(t.Context(), []jobs.TaskReport{{Ticket: lease.Ticket, Back: true, RetryAfter: time.Hour}}))

	err := jobstest.Must(s.TaskTable.Reschedule(t.Context(), []jobs.ID{id}, jobs.WaitSnoozed, time.Time{}))[0].Err
	if task := s.taskOf(id); err != nil || task.Phase != jobs.Ready {
		t.Errorf("got %v and %+v, want a job that is due", err, task)
	}
}
