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
	"workmanager/jobs/jobstest/tier"
	"workmanager/jobs/registry"
	"workmanager/jobs/store"
)

// The fixture's clock starts at midnight.
var hourly = cron.Spec{Cron: "0 * * * *", Zone: "UTC", CatchUp: cron.DefaultCatchUp, Kind: "k"}

func (f *fixture) setSchedule(spec cron.Spec) {
	f.t.Helper()
	_, _, err := f.Cron.Set(f.t.Context(), "web", "s", spec)
	jobstest.Check(f.t, err)
}

// tick moves the clock, and lets the schedules fire.
func (f *fixture) tick(d time.Duration) {
	f.t.Helper()
	f.pass(d)
	jobstest.Check(f.t, f.Cron.Step(f.t.Context()))
}

// wantSlots runs all jobs, and compares the times of day in their names.
func (f *fixture) wantSlots(what, want string) {
	f.t.Helper()
	var got []string
	for l := f.ask("w", time.Hour); l != nil; l = f.ask("w", time.Hour) {
		_, slot, _ := cron.Origin("", l.Job, l.Task.Name)
		_, clock, _ := strings.Cut(slot, "T")
		got = append(got, fmt.Sprintf("%.5s", clock))
		f.mustEnd(l, "")
	}
	f.want(what, strings.Join(got, " "), want)
}

func (f *fixture) restartAfter(outage time.Duration) {
	f.close()
	f.pass(outage)
	f.open(false)
}

func (f *fixture) scheduleProblem() string {
	f.t.Helper()
	s, err := f.Cron.Get(f.t.Context(), "web", "s")
	jobstest.Check(f.t, err)
	return s.Problem
}

func TestCron_slotGivesOneJobWithTheOptions(t *testing.T) {
	f := start(t)
	spec := hourly
	spec.Input, spec.Label, spec.Priority, spec.Retries = []byte("input"), "l", 3, 7
	f.setSchedule(spec)
	f.tick(time.Hour - time.Second)
	f.wantSlots("before the first slot", "")
	f.tick(time.Second)
	l := f.ask("w", time.Hour)
	if l == nil {
		t.Fatal("the slot has no job")
	}
	got := fmt.Sprintf("%s|%s|%s|%d|%d|%s", l.Task.Name, l.Job.Owner, l.Task.Tags.Label, l.Job.Priority, l.Task.Retries, l.Task.Group.Key)
	f.want("the job", got, "cron s 2026-01-01T01:00+00:00 UTC|web|l|3|7|cron:s")
	file, err := f.Input(t.Context(), l.Job.ID)
	jobstest.Check(t, err)
	input, err := io.ReadAll(file.Body)
	jobstest.Check(t, err)
	jobstest.Check(t, file.Body.Close())
	f.want("its input", string(input), "input")
	f.mustEnd(l, "")
	f.restartAfter(time.Second)
	f.tick(time.Second)
	f.wantSlots("after a restart", "")
}

func TestCron_outageRunsTheLatestSlotWithinTheCatchUp(t *testing.T) {
	f := start(t)
	spec := hourly
	spec.CatchUp = 20 * time.Minute
	f.setSchedule(spec)
	f.restartAfter(5*time.Hour + 10*time.Minute)
	f.setSchedule(spec) // as an application does at its start
	f.tick(0)
	f.wantSlots("10 minutes late", "05:00")
	f.restartAfter(30 * time.Minute)
	f.tick(0)
	f.want("the problem of a slot that has fired", f.scheduleProblem(), "")
	f.restartAfter(time.Hour)
	f.tick(0)
	f.wantSlots("40 minutes late", "")
	f.want("its problem", f.scheduleProblem(), "slot 2026-01-01T06:00+00:00 has no job: it was missed by more than the catch-up time of 20m0s")
	f.tick(20 * time.Minute)
	f.wantSlots("on time", "07:00")
	f.want("the problem afterwards", f.scheduleProblem(), "")
}

// A schedule stored up to 0.17.0 lacks the mark, until its application sets it again.
func TestCron_markingOmittedRetriesNeitherLosesNorRepeatsASlot(t *testing.T) {
	f := start(t)
	marked := hourly
	marked.OmitsRetries = true
	f.setSchedule(hourly)

	f.restartAfter(70 * time.Minute)
	f.setSchedule(marked)
	f.tick(0)
	f.wantSlots("with the mark", "01:00")

	f.setSchedule(hourly)
	f.tick(time.Minute)
	f.wantSlots("without the mark again", "")
}

func TestCron_purgedJobsHandlerMayRemoveAScheduleButNotRunIt(t *testing.T) {
	f := start(t)
	f.setSchedule(hourly)
	parent := f.submit(1, "web", "k")
	purge := func(j jobs.Job, at store.Clock) (jobs.Job, bool) { return j.Purge(at()) }
	jobstest.Must(f.store.JobTable.Record(t.Context(), []store.Fact{{ID: parent.ID, Apply: purge}}))
	ctx := jobs.WithParent(t.Context(), parent.ID)

	_, err := f.Cron.Run(ctx, "web", "s", "")
	f.want("the code of a run", jobs.CodeOf(err), jobs.CodeParentEnded)

	_, err = f.Cron.Remove(ctx, "web", "s")
	jobstest.Check(t, err)
}

func TestCron_catchUpEndsWithTheRetention(t *testing.T) {
	f := start(t)
	f.setSchedule(cron.Spec{Cron: "0 1 1 1 *", Zone: "UTC", CatchUp: jobs.MaxDelay, Kind: "k"})
	f.tick(31 * 24 * time.Hour)
	f.wantSlots("a slot whose job could have expired", "")
}

// deleteHistory raises the floor to the given age, and deletes the ended jobs below it.
func (f *fixture) deleteHistory(age time.Duration) {
	f.t.Helper()
	jobstest.Check(f.t, f.store.Replica.Raise(f.t.Context(), f.clock().Add(-age)))
	_, err := f.store.JobTable.Expire(f.t.Context())
	jobstest.Check(f.t, err)
}

func TestCron_slotOfADeletedJobDoesNotFireAgain(t *testing.T) {
	for name, recheck := range map[string]func(*fixture){
		"a restart":        func(f *fixture) { f.restartAfter(0) },
		"an edit":          func(f *fixture) { f.setSchedule(hourlyWithLabel("new")) },
		"a clock set back": func(f *fixture) { f.pass(-25 * time.Minute) },
	} {
		f := start(t)
		f.setSchedule(hourly)
		f.tick(time.Hour)
		f.wantSlots("on time", "01:00")
		f.restartAfter(30 * time.Minute)
		f.tick(0)
		f.deleteHistory(29 * time.Minute)
		recheck(f)
		f.tick(0)
		f.wantSlots("after "+name, "")
		f.want("the problem after "+name, f.scheduleProblem(), "")
		f.tick(time.Hour)
		f.wantSlots("an hour after "+name, "02:00")
	}
}

func TestCron_refusedSlotIsRetriedUntilTheFloorPassesIt(t *testing.T) {
	for age, want := range map[time.Duration]string{11 * time.Minute: "01:00", 10 * time.Minute: "01:00", 9 * time.Minute: ""} {
		f := start(t)
		f.limits = jobs.DefaultLimits()
		f.limits.ClientJobs = 2
		f.restartAfter(0)
		f.setSchedule(hourly)
		f.order(jobs.TaskSpec{ID: jobs.ID{1}, Owner: "web"})
		f.tick(time.Hour)
		f.mustEnd(f.ask("w", time.Hour), "")
		f.pass(10 * time.Minute)
		f.deleteHistory(age)
		f.tick(0)
		f.wantSlots(fmt.Sprint("with a history of ", age), want)
		f.want("the refusal is still shown", f.scheduleProblem() != "", want == "")
	}
}

func TestCron_floorFromAClockThatWasAheadStopsNoSchedule(t *testing.T) {
	f := start(t)
	f.setSchedule(hourly)
	f.deleteHistory(-365 * 24 * time.Hour)
	f.tick(time.Hour)
	f.wantSlots("below the floor", "01:00")
	f.deleteHistory(0)
	f.restartAfter(time.Minute)
	f.tick(0)
	f.wantSlots("after a restart", "")
}

func TestCron_editAndRemovalLeaveNoRows(t *testing.T) {
	f := start(t)
	rows := func() int {
		all, err := f.store.Registry.CronRows(t.Context())
		jobstest.Check(t, err)
		return len(all)
	}
	f.setSchedule(hourly)
	f.tick(time.Hour)
	f.pass(40 * time.Minute)
	spec := hourly
	spec.Cron = "30 * * * *"
	f.setSchedule(spec)
	f.tick(0)
	f.wantSlots("before the edit", "01:00")
	f.want("rows after the edit", rows(), 1)
	f.tick(50 * time.Minute)
	_, err := f.Cron.Remove(t.Context(), "web", "s")
	jobstest.Check(t, err)
	f.tick(time.Hour)
	f.wantSlots("after the edit", "02:30")
	f.want("rows after the removal", rows(), 0)
}

func TestCron_followsAClockThatIsSetBack(t *testing.T) {
	f := start(t)
	f.setSchedule(hourly)
	f.tick(10 * time.Hour)
	f.wantSlots("ahead", "10:00")
	spec := hourly
	spec.Cron = "15 * * * *"
	f.tick(-9 * time.Hour)
	f.wantSlots("set back", "01:00")
	f.pass(-2 * time.Hour)
	f.setSchedule(spec)
	f.tick(15 * time.Minute)
	f.wantSlots("after an edit that is older by the clock", "23:15")
}

func TestCron_slowRunLeavesOneJobWaiting(t *testing.T) {
	for overlap, want := range map[bool]string{false: "04:00", true: "02:00 03:00 04:00"} {
		f := start(t)
		spec := hourly
		spec.Overlap = overlap
		f.setSchedule(spec)
		f.tick(time.Hour)
		slow := f.ask("slow", 24*time.Hour)
		for range 3 {
			f.tick(time.Hour)
		}
		if !overlap {
			f.wantSlots("during the run", "")
			f.mustEnd(slow, "")
		}
		f.wantSlots(fmt.Sprint("overlap ", overlap), want)
	}
}

func TestCron_pausedKindKeepsTheFirstAndTheLatestJob(t *testing.T) {
	f := start(t)
	f.setSchedule(hourly)
	_, err := f.SetPause(t.Context(), jobs.Pause{ID: jobs.ID{1}, Kind: "k"}, true)
	jobstest.Check(t, err)
	for range 4 {
		f.tick(time.Hour)
	}
	_, err = f.SetPause(t.Context(), jobs.Pause{Kind: "k"}, false)
	jobstest.Check(t, err)
	f.wantSlots("after the pause", "01:00 04:00")
}

func TestCron_refusedSlotIsShownAndRetried(t *testing.T) {
	f := start(t)
	spec := hourly
	spec.Kind = "k@2"
	f.setSchedule(spec)
	_, _, err := f.AddProgram(t.Context(), registry.Program{ID: jobs.ID{1}, Name: "k", Version: "1", Command: []string{"true"}}, nil)
	jobstest.Check(t, err)
	_, _, err = f.Cron.Set(t.Context(), "web", "other", spec)
	f.want("a new schedule of an unregistered version", code(err), jobs.CodeInvalid)
	f.tick(time.Hour)
	if problem := f.scheduleProblem(); !strings.Contains(problem, "k@2 is not registered") {
		t.Errorf("the problem is %q", problem)
	}
	_, _, err = f.RemoveProgram(t.Context(), "k")
	jobstest.Check(t, err)
	f.tick(5 * time.Second)
	f.want("the problem after a retry", f.scheduleProblem(), "")
	f.want("open kinds", fmt.Sprint(f.store.OpenKinds("k@2")), "[k@2]")
}

func TestCron_quotaIsPerOwner(t *testing.T) {
	tier.Slow(t)
	f := start(t)
	set := func(owner string, i int, spec cron.Spec) jobs.Code {
		_, _, err := f.Cron.Set(t.Context(), owner, fmt.Sprint(i), spec)
		return code(err)
	}
	share := cron.MaxSchedules.Share("web")
	for i := range share {
		f.want("within the quota", set("web", i, hourly), jobs.Code(""))
	}
	edited := hourly
	edited.Overlap = true
	f.want("one more", set("web", share, hourly), jobs.CodeConflict)
	f.want("an edit", set("web", 0, edited), jobs.Code(""))
	f.want("another owner", set("shop", 0, hourly), jobs.Code(""))
}

func hourlyWithLabel(label string) cron.Spec {
	spec := hourly
	spec.Label = label
	return spec
}

// wantLabels runs all jobs, and compares their labels.
func (f *fixture) wantLabels(what, want string) {
	f.t.Helper()
	var got []string
	for l := f.ask("w", time.Hour); l != nil; l = f.ask("w", time.Hour) {
		got = append(got, l.Task.Tags.Label)
		f.mustEnd(l, "")
	}
	f.want(what, strings.Join(got, " "), want)
}

func (f *fixture) removeSchedule() {
	f.t.Helper()
	_, err := f.Cron.Remove(f.t.Context(), "web", "s")
	jobstest.Check(f.t, err)
}

func TestCron_dueSlotBelongsToTheScheduleAsItWas(t *testing.T) {
	f := start(t)
	f.setSchedule(hourlyWithLabel("a"))
	f.pass(time.Hour + 200*time.Millisecond)
	f.setSchedule(hourlyWithLabel("b"))
	f.tick(0)
	f.wantLabels("a change just after the slot", "a")

	f.restartAfter(3 * time.Hour)
	f.setSchedule(hourlyWithLabel("c"))
	f.restartAfter(time.Second)
	f.setSchedule(hourlyWithLabel("d"))
	f.tick(0)
	f.wantLabels("two changes before the catch-up", "b")

	f.tick(time.Hour)
	f.setSchedule(hourlyWithLabel("e"))
	f.tick(time.Second)
	f.wantLabels("a change after the slot has fired", "d")

	f.pass(time.Hour)
	f.removeSchedule()
	f.setSchedule(hourlyWithLabel("f"))
	f.tick(0)
	f.wantLabels("a removal after the slot", "")

	f.pass(time.Hour)
	f.setSchedule(cron.Spec{Cron: "@yearly", Zone: "Europe/Berlin", Kind: "other"})
	f.tick(0)
	f.wantSlots("a change of the expression", "07:00")
}

func TestCron_refusedSlotOfAnEarlierVersionIsShownAndRetried(t *testing.T) {
	f := start(t)
	f.limits = jobs.DefaultLimits()
	f.limits.ClientJobs = 2
	f.restartAfter(0)
	f.setSchedule(hourlyWithLabel("a"))
	f.order(jobs.TaskSpec{ID: jobs.ID{1}, Owner: "web"})
	f.pass(time.Hour)
	for _, label := range []string{"b", "c"} {
		f.setSchedule(hourlyWithLabel(label))
		f.tick(time.Second)
		if problem := f.scheduleProblem(); !strings.Contains(problem, "--max-client-jobs") {
			t.Errorf("the problem of version %s is %q", label, problem)
		}
	}
	f.mustEnd(f.ask("w", time.Hour), "")
	f.tick(5 * time.Second)
	f.wantLabels("after a retry", "a")
	f.want("the problem after a retry", f.scheduleProblem(), "")
}

func TestCron_scheduleFromAClockThatWasAheadRuns(t *testing.T) {
	const year = 365 * 24 * time.Hour
	f := start(t)
	f.pass(year)
	f.setSchedule(hourly)
	f.tick(0)
	f.tick(-year + 10*time.Minute)
	f.wantSlots("when the clock is set back", "")
	s, err := f.Cron.Get(t.Context(), "web", "s")
	jobstest.Check(t, err)
	f.want("the next slot", s.Next[0].Format(time.DateTime), "2026-01-01 01:00:00")
	f.restartAfter(time.Hour)
	f.tick(0)
	f.wantSlots("after an outage", "01:00")
	f.removeSchedule()
	f.tick(time.Hour)
	f.wantSlots("after the removal", "")
}

func TestCron_scheduleCountsAsAnOpenJob(t *testing.T) {
	f := start(t)
	f.limits = jobs.DefaultLimits()
	f.limits.ClientJobs = 2
	f.limits.OpenJobs = 3
	f.restartAfter(0)
	set := func(owner, name, label string) jobs.Code {
		_, _, err := f.Cron.Set(t.Context(), owner, name, hourlyWithLabel(label))
		return code(err)
	}
	submit := func() jobs.Code {
		_, err := f.Submit(t.Context(), []jobs.TaskSpec{{ID: jobs.ID{1}, Owner: "web", Action: jobs.Action{Kind: "k"}}}, jobs.AckDefault)
		return code(err)
	}
	f.want("the first schedule", set("web", "s", ""), jobs.Code(""))
	f.want("the second", set("web", "t", ""), jobs.Code(""))
	f.want("the owner's open jobs", f.store.JobTable.OpenOf("web"), int64(2))
	f.want("a third", set("web", "u", ""), jobs.CodeLimited)
	f.want("a job", submit(), jobs.CodeLimited)
	f.restartAfter(0)
	f.tick(0)
	f.want("a job after a restart", submit(), jobs.CodeLimited)

	f.want("another owner", set("shop", "s", ""), jobs.Code(""))
	f.want("a schedule at the node's limit", set("shop", "t", ""), jobs.CodeBusy)
	f.want("a change at both limits", set("web", "s", "new"), jobs.Code(""))
	f.removeSchedule()
	f.want("the owner's open jobs after a removal", f.store.JobTable.OpenOf("web"), int64(1))
	f.tick(2 * time.Minute)
	f.want("a job after a removal", submit(), jobs.Code(""))
}
