package store

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// failAtStops starts a job the given number of times, and each time releases it with an error.
func (s stepStore) failAtStops(id jobs.ID, times int) {
	for range times {
		lease := jobstest.Must(s.Leases.LeaseJob(s.t.Context(), id, "w", time.Hour))
		reports := []jobs.TaskReport{{Ticket: lease.Ticket, Start: true}, {Ticket: lease.Ticket, Back: true, Error: "CUDA error"}}
		for _, out := range jobstest.Must(s.Leases.Report(s.t.Context(), reports)) {
			jobstest.Check(s.t, out.Err)
		}
	}
}

func TestExcuses_countAnewAfterAWait(t *testing.T) {
	s := newStepStore(t)
	id, _ := s.newParent("")
	s.failAtStops(id, jobs.MaxExcuses)
	s.suspend(id, 0, jobs.Wait{Answers: []string{"approval"}})
	s.answer(id, "approval", "true")

	s.failAtStops(id, jobs.MaxExcuses)
	if task := s.taskOf(id); task.Failures != 0 {
		t.Errorf("got %d failures", task.Failures)
	}
}

func TestExcuses_failureBeyondThemKeepsItsStart(t *testing.T) {
	s := newStepStore(t)
	id := s.submit("")
	s.failAtStops(id, jobs.MaxExcuses+1)
	if task := s.taskOf(id); task.Failures != 1 || task.Started.Attempt != jobs.MaxExcuses+1 {
		t.Errorf("got %d failures, and the start %+v", task.Failures, task.Started)
	}
}
