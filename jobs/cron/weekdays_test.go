package cron_test

import (
	"testing"

	"workmanager/jobs/cron"
)

func TestCheckWeekdays_refusesWhatOtherSchedulersReadDifferently(t *testing.T) {
	for expr, want := range map[string]string{
		"0 12 ? * 6":       "cron: day of the week 6 is Saturday here, but Friday in EventBridge and Quartz; write SAT or FRI",
		"0 12 ? * 7":       "cron: day of the week 7 is Sunday here, but Saturday in EventBridge and Quartz; write SUN or SAT",
		"0 12 ? * mon,6":   "cron: days of the week MON,6 are MON,SAT here, but MON,FRI in EventBridge and Quartz; write the names that you mean",
		"0 12 ? * 2-6":     "cron: days of the week 2-6 are TUE-SAT here, but MON-FRI in EventBridge and Quartz; write the names that you mean",
		"0 12 ? * 1-5/2,7": "cron: days of the week 1-5/2,7 are MON-FRI/2,SUN here, but SUN-THU/2,SAT in EventBridge and Quartz; write the names that you mean",
		"0 12 ? * 6,0":     "",
		"0 12 * * 1-5":     "",
		"0 12 ? * FRI":     "",
		"0 12 ? * 0":       "",
		"0 12 ? * */2":     "",
		"0 12 6 * ?":       "",
	} {
		if _, err := cron.Parse(expr, "UTC"); err != nil {
			t.Errorf("%q: %v", expr, err)
		}

		got := ""
		if err := cron.CheckWeekdays(expr); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", expr, got, want)
		}
	}
}
