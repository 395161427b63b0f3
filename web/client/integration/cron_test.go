package integration

import (
	"testing"
	"time"

	"workmanager/jobs/jobstest"
	"workmanager/web/api"
	"workmanager/web/client"
)

func TestSchedule_thatIsReadAndSetAgainStaysTheSame(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, c *client.Client) {
		ctx := t.Context()
		for _, test := range []struct {
			spec api.ScheduleSpec
			want string // the retries and the timeout of its job
		}{
			{api.ScheduleSpec{}, "9 1m0s"},
			{api.ScheduleSpec{Retries: new(0), Timeout: -1}, "0 0s"},
			{api.ScheduleSpec{Retries: new(7), Timeout: 30}, "7 30s"},
		} {
			jobstest.Must(c.SetLimit(ctx, "k", api.KindLimit{DefaultRetries: new(7), DefaultTimeout: 30, DefaultMaxBackoff: "5s"}))
			test.spec.Cron, test.spec.Kind = "@yearly", "k"
			first := jobstest.Must(c.SetSchedule(ctx, "", "s", test.spec))
			time.Sleep(time.Second)

			read := jobstest.Must(c.Schedules(ctx, "")).Schedules[0]
			if again := jobstest.Must(c.SetSchedule(ctx, "", "s", read.ScheduleSpec)); !again.ChangedAt.Equal(first.ChangedAt) {
				t.Errorf("%+v has changed", test.spec)
			}

			jobstest.Must(c.SetLimit(ctx, "k", api.KindLimit{DefaultRetries: new(9), DefaultTimeout: 60}))
			jobstest.Must(c.RunSchedule(ctx, "", "s"))
			if got := nextOptions(t, c, "k"); got != test.want {
				t.Errorf("%+v: the job has %s, want %s", test.spec, got, test.want)
			}
		}
	})
}
