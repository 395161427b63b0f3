package server

import (
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/web/api"
)

func TestSlotOf_namesEachOutcome(t *testing.T) {
	created, done := time.Unix(100, 0).UTC(), time.Unix(200, 0).UTC()
	tries := []jobs.Try{{Error: "first"}, {Error: "second"}}
	for _, c := range []struct {
		outcome string
		rank    jobs.Rank
		task    jobs.Task
		err     string
	}{
		{"queued", jobs.Open, jobs.Task{}, ""},
		{"held", jobs.Open, jobs.Task{Phase: jobs.Held}, ""},
		{"retrying", jobs.Open, jobs.Task{Phase: jobs.Paused, Tries: tries}, "second"},
		{"snoozed", jobs.Open, jobs.Task{Phase: jobs.Paused, Snoozed: true, Tries: tries}, ""},
		{"running", jobs.Open, jobs.Task{Phase: jobs.Leased}, ""},
		{"completed", jobs.Completed, jobs.Task{Phase: jobs.Over, Tries: tries}, ""},
		{"failed", jobs.Failed, jobs.Task{Phase: jobs.Over}, "broken"},
		{"cancelled", jobs.Cancelled, jobs.Task{Phase: jobs.Over}, ""},
		{"replaced", jobs.Cancelled, jobs.Task{Phase: jobs.Over, Replaced: true}, ""},
	} {
		j := jobs.Job{Kind: "k", Rank: c.rank, CreatedAt: created}
		want := api.ScheduleSlot{Slot: "slot", Job: j.ID.String(), Outcome: c.outcome, At: created, Error: c.err}
		if j.Ended() {
			j.DoneAt, j.Err, want.At = done, c.err, done
		}
		v := jobs.View{Job: j, Task: &c.task, Leased: c.task.Phase == jobs.Leased}
		if got := slotOf(&cron.SlotJob{Slot: "slot", View: v}); *got != want {
			t.Errorf("got %+v, want %+v", *got, want)
		}
	}
}
