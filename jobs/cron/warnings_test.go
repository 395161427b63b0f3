package cron_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"workmanager/jobs/cron"
)

const overflowWarning = "a step starts above its field's maximum, so the expression means "

func TestWarnings_expressionForAnOverflowHasTheSameSlots(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	items := []string{"*", "?", "*/2", "3", "1-4", "8/2", "9/3", "13/4", "25/6", "40/5", "61/20", "200/1"}
	warned := 0
	for range 1500 {
		fields := make([]string, 5)
		for i := range fields {
			fields[i] = items[random.IntN(len(items))]
			if random.IntN(3) == 0 {
				fields[i] += "," + items[random.IntN(len(items))]
			}
		}
		expr := strings.Join(fields, " ")
		want, err := cron.Parse(expr, "UTC")
		if err != nil {
			continue
		}
		warnings := cron.Warnings(expr, "UTC")
		if len(warnings) == 0 || !strings.HasPrefix(warnings[0], overflowWarning) {
			continue
		}
		warned++

		equivalent := strings.Trim(strings.TrimPrefix(warnings[0], overflowWarning), `"`)
		got, err := cron.Parse(equivalent, "UTC")
		if err != nil || strings.Contains(strings.Join(cron.Warnings(equivalent, "UTC"), ""), overflowWarning) {
			t.Fatalf("%q: got %q, which has an overflow or the error %v", expr, equivalent, err)
		}
		for day := range 40 {
			from := time.Date(2030, 1, 9*day, day, 7*day, 0, 0, time.UTC)
			if g, w := got.Next(from), want.Next(from); g != w {
				t.Fatalf("%q after %v: got %v from %q, want %v", expr, from, g, equivalent, w)
			}
		}
	}
	if warned < 50 {
		t.Errorf("got %d expressions with a warning, want at least 50", warned)
	}
}

func TestWarnings_nameWhatOtherSchedulersReadDifferently(t *testing.T) {
	const est = "zone EST has no summer time; for US Eastern time use America/New_York"
	for _, c := range []struct{ expr, zone, want string }{
		{"@daily", "EST", est},
		{"@daily", "MST", "zone MST has no summer time; for US Mountain time use America/Denver"},
		{"0 12 ? * 6", "CET", ""},
		{"@daily", "EST5EDT", ""},
		{"0 0 40/5 * *", "UTC", overflowWarning + `"0 0 9/5 * *"`},
		{"60/15,7 0 99/1 * MON", "UTC", overflowWarning + `"0/15,7 0 * * mon"`},
	} {
		if _, err := cron.Parse(c.expr, c.zone); err != nil {
			t.Errorf("%q in %s: %v", c.expr, c.zone, err)
		}
		if got := strings.Join(cron.Warnings(c.expr, c.zone), "\n"); got != c.want {
			t.Errorf("%q in %s: got %q, want %q", c.expr, c.zone, got, c.want)
		}
	}
}
