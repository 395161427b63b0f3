package store

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

func newDefaultKeepStore(t *testing.T) *yieldStore {
	s := newYieldStore(t)
	s.opt.KeepContents = DefaultKeep
	return s
}

// fail submits a job of the owner, and fails it.
func (s *yieldStore) fail(owner, input string) jobs.ID {
	order := s.order(owner, "mail", "")
	order.Input = s.upload(input)
	defer order.Input.Release()
	s.want("", order)

	fail := func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Fail("no", at()) }
	jobstest.Must(s.JobTable.Record(s.t.Context(), []Fact{{ID: order.ID, Apply: fail}}))
	return order.ID
}

func (s *yieldStore) expireAfter(d time.Duration) {
	s.now = s.now.Add(d)
	jobstest.Check(s.t, s.Leases.ExpireBlobs(s.t.Context(), s.now))
	jobstest.Check(s.t, s.Leases.YieldInputs(s.t.Context()))
}

func TestExpireBlobs_failedJobKeepsItsInputUnlessOutputsAreKeptShorter(t *testing.T) {
	for _, input := range []string{"small", strings.Repeat("x", yieldOutput)} {
		for keep, want := range map[time.Duration]*string{DefaultKeep - time.Hour: nil, DefaultKeep: &input, 2 * DefaultKeep: &input} {
			s := newYieldStore(t)
			s.opt.KeepContents = keep
			failed := s.fail("ann", input)
			completed := s.run("ann", 1, 10)

			s.expireAfter(keep + time.Second)
			s.expireAfter(keep)
			s.wantBlob(failed, "input", want)
			s.wantDeleted(completed, 1)
		}
	}
}

func TestExpireBlobs_oldInputsOfFailedJobsBlockNoSubmit(t *testing.T) {
	s := newDefaultKeepStore(t)
	small := "small"
	other := s.fail("bob", small)
	for i := range 9 {
		s.fail("ann", strings.Repeat(string(rune('a'+i)), yieldOutput))
	}
	next := s.order("ann", "mail", "")
	next.Input = s.upload(strings.Repeat("z", yieldOutput))
	defer next.Input.Release()

	s.expireAfter(DefaultKeep - time.Second)
	s.want(jobs.CodeLimited, next)

	s.expireAfter(2 * time.Second)
	s.want("", next)
	s.wantBlob(other, "input", &small)
}

func TestExpireBlobs_oldInputsYieldToALargeSubmit(t *testing.T) {
	s := newDefaultKeepStore(t)
	var input string
	var failed jobs.ID
	for i := range 7 { // just below the mark for early deletion
		input = strings.Repeat(string(rune('a'+i)), yieldOutput)
		failed = s.fail("ann", input)
	}
	large := s.order("ann", "mail", "")
	large.Input = s.upload(strings.Repeat("z", 3*yieldOutput))
	defer large.Input.Release()

	// A refusal in the first week is forgotten.
	s.want(jobs.CodeLimited, large)
	s.expireAfter(time.Second)
	s.expireAfter(DefaultKeep)
	s.wantBlob(failed, "input", &input)

	s.want(jobs.CodeLimited, large)
	s.expireAfter(time.Second)
	s.want("", large)
}

func TestExpireBlobs_oldInputsYieldToALaterShortage(t *testing.T) {
	for name, setShort := range map[string]func(*yieldStore){
		"the client's share": func(s *yieldStore) { s.run("ann", 8, yieldOutput) },
		"the room for files": func(s *yieldStore) {
			s.run("", 4, yieldOutput)
			s.space.Free = 4 * yieldOutput
		},
		"the database": func(s *yieldStore) { s.disk.limit = s.usedBytes() + s.disk.walBytes() },
	} {
		t.Run(name, func(t *testing.T) {
			s := newDefaultKeepStore(t)
			input := "input"
			old := s.fail("ann", input)
			s.expireAfter(DefaultKeep / 2)
			young := s.fail("ann", input)
			s.expireAfter(DefaultKeep/2 + time.Second)
			s.wantBlob(old, "input", &input)

			setShort(s)
			s.expireAfter(time.Second)
			s.wantBlob(old, "input", nil)
			s.wantBlob(young, "input", &input)

			s.expireAfter(DefaultKeep / 2)
			s.wantBlob(young, "input", nil)
		})
	}
}

// YieldInputs finds the rows outside the transaction that deletes their inputs.
func TestDeleteSpared_keepsTheInputOfAJobRetriedMeanwhile(t *testing.T) {
	s := newDefaultKeepStore(t)
	input := "input"
	retried, failed := s.fail("ann", input), s.fail("ann", "other")
	s.expireAfter(DefaultKeep + time.Second)
	rows := jobstest.Must(s.Leases.findSpared(t.Context(), allOwners, 10))
	if len(rows) != 2 {
		t.Fatalf("got %d spared rows, want 2", len(rows))
	}

	retry := func(j jobs.Job, at Clock) (jobs.Job, bool) { return j.Retry(at()) }
	jobstest.Must(s.JobTable.Record(t.Context(), []Fact{{ID: retried, Apply: retry}}))
	deleteSpared := func(w *writer, rows []int64) (int, error) { return w.jobs.deleteSpared(rows) }
	jobstest.Must(s.Leases.changeInBackground(t.Context(), rows, deleteSpared))

	s.wantBlob(retried, "input", &input)
	s.wantBlob(failed, "input", nil)
}
