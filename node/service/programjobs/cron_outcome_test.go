package programjobs_test

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/jobstest"
)

// wantOutcome compares the schedule's last slot, its last ended slot, and whether it is failing.
func (f *fixture) wantOutcome(what, want string) {
	f.t.Helper()
	s, err := f.Cron.Get(f.t.Context(), "web", "s")
	jobstest.Check(f.t, err)
	jobstest.Check(f.t, f.Cron.UpdateFailing(f.t.Context()))
	got := describeSlot(s.Last) + ", " + describeSlot(s.LastEnded)
	for _, failing := range f.Cron.Failing() {
		got += "; failing " + failing.Name
	}
	f.want(what, got, want)
}

func describeSlot(j *cron.SlotJob) string {
	if j == nil {
		return "-"
	}
	_, clock, _ := strings.Cut(j.Slot, "T")
	if j.IsReplaced() {
		return fmt.Sprintf("%.5s replaced", clock)
	}
	return fmt.Sprintf("%.5s %s", clock, j.State())
}

func (f *fixture) runSchedule(key string) jobs.Outcome {
	f.t.Helper()
	out, err := f.Cron.Run(f.t.Context(), "web", "s", key)
	jobstest.Check(f.t, err)
	return out
}

func TestCron_statusShowsTheLastSlotAndTheLastThatEnded(t *testing.T) {
	f := start(t)
	f.setSchedule(hourly)
	f.wantOutcome("before the first slot", "-, -")
	f.tick(time.Hour)
	f.wantOutcome("the first slot", "01:00 queued, -")
	f.mustEnd(f.ask("w", time.Hour), "broken")
	f.wantOutcome("a failure", "01:00 failed, 01:00 failed; failing s")
	f.tick(time.Hour)
	slow := f.ask("w", 24*time.Hour)
	f.wantOutcome("during the next run", "02:00 leased, 01:00 failed; failing s")
	f.tick(time.Hour)
	f.tick(time.Hour)
	f.wantOutcome("behind a slow run", "04:00 queued, 03:00 replaced; failing s")
	f.mustEnd(slow, "")
	f.wantSlots("after the slow run", "04:00")
	f.wantOutcome("a success", "04:00 completed, 04:00 completed")
	f.restartAfter(100 * time.Hour)
	f.tick(0)
	f.wantOutcome("after a long outage", "08:00 queued, 04:00 completed")
}

func TestCron_missedSlotIsFailing(t *testing.T) {
	f := start(t)
	spec := hourly
	spec.CatchUp = time.Minute
	f.setSchedule(spec)
	f.tick(90 * time.Minute)
	f.wantOutcome("a missed slot", "-, -; failing s")
}

func TestCron_lastSlotSurvivesAnEditAndIgnoresSimilarNames(t *testing.T) {
	f := start(t)
	f.setSchedule(hourly)
	f.tick(time.Hour)
	f.mustEnd(f.ask("w", time.Hour), "broken")
	for _, other := range [][2]string{{"web", "S"}, {"web", "s2"}, {"shop", "s"}} {
		_, _, err := f.Cron.Set(t.Context(), other[0], other[1], cron.Spec{Cron: "* * * * *", Zone: "UTC", Kind: "other"})
		jobstest.Check(t, err)
	}
	f.tick(time.Minute)
	f.order(jobs.TaskSpec{ID: jobs.ID{1}, Owner: "web", Name: "cron s 2026-01-01T09:00+00:00 UTC", RunAt: f.clock().Add(time.Hour)})
	spec := hourly
	spec.Cron, spec.Zone = "30 * * * *", "America/New_York"
	f.setSchedule(spec)
	f.wantOutcome("after an edit", "01:00 failed, 01:00 failed; failing s")
	f.tick(29 * time.Minute)
	f.wantOutcome("a later slot with an earlier local time", "20:30 queued, 01:00 failed; failing s")
	f.mustEnd(f.ask("w", time.Hour), "")
	f.setSchedule(hourly)
	f.wantOutcome("after another edit", "20:30 completed, 20:30 completed")
}

func TestCron_runTakesItsTurnAndIsNoSlot(t *testing.T) {
	f := start(t)
	spec := hourly
	spec.Input = []byte("input")
	f.setSchedule(spec)
	f.tick(time.Hour)
	slow := f.ask("w", 24*time.Hour)
	f.tick(time.Hour)
	manual := f.runSchedule("key")
	again := f.runSchedule("key")
	f.want("the same key gives the same job", again.Existed && again.Job.ID == manual.Job.ID, true)
	f.wantOutcome("no slot is replaced", "02:00 queued, -")
	f.tick(time.Hour)
	f.wantSlots("during the slow run", "")
	f.mustEnd(slow, "")

	l := f.ask("w", time.Hour)
	f.want("the next job", l.Task.Name+" of "+l.Job.Owner, "schedule run s of web")
	file, err := f.Input(t.Context(), l.Job.ID)
	jobstest.Check(t, err)
	input, err := io.ReadAll(file.Body)
	jobstest.Check(t, err)
	jobstest.Check(t, file.Body.Close())
	f.want("its input", string(input), "input")
	f.mustEnd(l, "broken")
	f.wantSlots("afterwards", "03:00")
	f.wantOutcome("afterwards", "03:00 completed, 03:00 completed")

	spec.Overlap = true
	f.setSchedule(spec)
	f.want("the group with overlap", f.view(f.runSchedule("").Job.ID).Task.Group.Key, "")
}
