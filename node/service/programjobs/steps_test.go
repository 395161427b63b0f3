package programjobs_test

import (
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/jobstest"
)

// endAttempt leases the next job of kind k, ends the attempt with r, and returns the job.
func (f *fixture) endAttempt(r jobs.TaskReport) *jobs.Job {
	f.t.Helper()
	r.Ticket = f.ask("w", time.Minute).Ticket
	out := jobstest.Must(f.Dispatcher.Report(f.t.Context(), []jobs.TaskReport{r}))[0]
	jobstest.Check(f.t, out.Err)
	return &out.Job
}

func TestRedo_voidsNoSavedValue(t *testing.T) {
	f := start(t)
	job := f.submit(1, "", "k")
	var last jobs.ID
	for _, link := range [][3]string{
		{"failed", "step ship", "{}"}, {"retry", "retry", `["step ship"]`}, {"json", "step ship", "1"},
		{"children", "run done", `[{"state":"completed"}]`},
		{"children", "run dig", `[{"state":"completed"},{"state":"failed"}]`},
	} {
		step := jobs.Step{After: last, Type: link[0], Name: link[1]}
		last = jobstest.Must(f.Steps.Save(t.Context(), &job, &step, strings.NewReader(link[2]), -1)).Job.ID
	}
	f.endAttempt(jobs.TaskReport{Error: "no", Final: true})

	jobstest.Check(t, f.Steps.Redo(t.Context(), job.ID, "*"))
	added, _, err := f.Steps.Read(t.Context(), &job, last)
	if err != nil || len(added) != 1 || string(added[0].Value) != `["run dig"]` {
		t.Errorf("got the new steps %+v, %v; want one that voids only the run dig", added, err)
	}
}

func TestAnswer_ofACompletedJobIsConfirmedOnlyIfEqual(t *testing.T) {
	f := start(t)
	job := f.submit(1, "", "k")
	jobstest.Must(f.Steps.Answer(t.Context(), &job, "approval", strings.NewReader("true")))
	output := jobstest.Must(f.store.Steps.Upload(t.Context(), strings.NewReader("published"), 100))
	defer output.Release()
	completed := f.endAttempt(jobs.TaskReport{Output: output})

	for value, want := range map[string]jobs.Code{"true": "", "false": jobs.CodeParentEnded} {
		if _, err := f.Steps.Answer(t.Context(), completed, "approval", strings.NewReader(value)); jobs.CodeOf(err) != want {
			t.Errorf("%s: got %v, want the code %q", value, err, want)
		}
	}
}
