package cron_test

import (
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/cron"
	"workmanager/jobs/jobstest/tier"
)

func mustParse(t *testing.T, expr, zone string) *cron.Calendar {
	t.Helper()
	c, err := cron.Parse(expr, zone)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func mustTime(t *testing.T, text string) time.Time {
	t.Helper()
	at, err := time.Parse("2006-01-02T15:04Z07:00", text)
	if err != nil {
		t.Fatal(err)
	}
	return at
}

func TestNext(t *testing.T) {
	const thursday = "2026-01-01T00:00Z"
	for _, c := range []struct{ expr, zone, after, want string }{
		{" 5\t4  * * SUN ", "UTC", thursday, "01-04T04:05Z 01-11T04:05Z"},
		{"5 4 * * 7", "UTC", thursday, "01-04T04:05Z 01-11T04:05Z"},
		{"0 0 * * Sat-Sun", "UTC", thursday, "01-03T00:00Z 01-04T00:00Z 01-10T00:00Z"},
		{"0 0 * * 6-7", "UTC", thursday, "01-03T00:00Z 01-04T00:00Z 01-10T00:00Z"},
		{"00 09 01 Feb,nov *", "UTC", thursday, "02-01T09:00Z 11-01T09:00Z"},
		{"*/60 */24 * * *", "UTC", thursday, "01-02T00:00Z 01-03T00:00Z"},
		{"@Weekly", "UTC", thursday, "01-04T00:00Z 01-11T00:00Z"},
		{"0 0 3 * mon", "UTC", thursday, "01-03T00:00Z 01-05T00:00Z"},   // either day
		{"0 0 */2 * mon", "UTC", thursday, "01-05T00:00Z 01-19T00:00Z"}, // both days
		{"0 0 29 2 *", "UTC", "2096-03-01T00:00Z", "02-29T00:00Z"},
		{"0 12 * * *", "Europe/Berlin", "2040-12-30T13:00Z", "12-31T12:00+01:00 01-01T12:00+01:00"},
		{"@hourly", "Europe/Berlin", "2040-12-31T10:00Z", "12-31T12:00+01:00"},
		// A step's start above the maximum wraps around once, and otherwise matches nothing.
		{"60/25 * * * *", "UTC", thursday, "01-01T00:25Z 01-01T00:50Z 01-01T01:00Z"},
		{"0 5,99/2 * * *", "UTC", thursday, "01-01T05:00Z 01-02T05:00Z"},
		{"0 0 3 * 99/2", "UTC", thursday, "01-03T00:00Z 02-03T00:00Z"},
		// The clock skips an hour, half an hour, midnight and a day.
		{"30 2 * * *", "Europe/Berlin", "2026-03-28T12:00Z", "03-29T03:00+02:00 03-30T02:30+02:00"},
		{"0,30 2,3 * * *", "Europe/Berlin", "2026-03-28T12:00Z", "03-29T03:00+02:00 03-29T03:30+02:00"},
		{"30 * * * *", "Europe/Berlin", "2026-03-29T00:00Z", "03-29T01:30+01:00 03-29T03:30+02:00"},
		{"15 2 * * *", "Australia/Lord_Howe", "2026-10-03T00:00Z", "10-04T02:30+11:00 10-05T02:15+11:00"},
		{"@daily", "America/Santiago", "2026-09-05T12:00Z", "09-06T01:00-03:00 09-07T00:00-03:00"},
		{"0 12 * * *", "Pacific/Apia", "2011-12-29T23:00Z", "12-31T00:00+14:00 12-31T12:00+14:00"},
		// The clock repeats an hour.
		{"30 2 * * *", "Europe/Berlin", "2026-10-24T12:00Z", "10-25T02:30+02:00 10-26T02:30+01:00"},
		{"30 2 * * *", "Europe/Berlin", "2026-10-25T02:10+01:00", "10-26T02:30+01:00"},
		{"30 * * * *", "Europe/Berlin", "2026-10-25T00:00Z", "10-25T02:30+02:00 10-25T02:30+01:00 10-25T03:30+01:00"},
	} {
		calendar, at := mustParse(t, c.expr, c.zone), mustTime(t, c.after)
		var got []string
		for range strings.Fields(c.want) {
			at = calendar.Next(at).At
			got = append(got, at.Format("01-02T15:04Z07:00"))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%q in %s after %s: got %v, want %s", c.expr, c.zone, c.after, got, c.want)
		}
	}
}

func TestParse_refusesWithFieldAndExample(t *testing.T) {
	check := func(expr, zone, field string) {
		t.Helper()
		_, err := cron.Parse(expr, zone)
		if jobs.CodeOf(err) != jobs.CodeInvalid || !strings.HasPrefix(err.Error(), field+": ") || !strings.Contains(err.Error(), "example") {
			t.Errorf("%q in %q: got %v, want an error for %s", expr, zone, err, field)
		}
	}
	for _, expr := range []string{
		"", "* * * *", "0 * * * * *", "@every 5m", "@reboot", "@manual", "TZ=UTC * * * *", "CRON_TZ=UTC 0 0 * * *", "0 0 30 2 *", "0 0 31 4,6 *",
		"60 * * * *", "* 24 * * *", "* * 0 * *", "* * * 13 *", "* * * * 8", "*/0 * * * *", "*/90 * * * *", ", * * * *", "1,,2 * * * *", "*-5 * * * *",
		"61-5 * * * *", "-1 * * * *", "0 0 L * *", "0 0 * * 1#2", "H * * * *", "0 0 * 99-feb *", "0 0 * mon *", "99999999999999999999 * * * *",
		"0 0 * * fri-mon/2", "0 0 * * tue-sun/2", "200/2 * * * *", "60/0 * * * *",
	} {
		check(expr, "UTC", "cron")
	}
	for expr, want := range map[string]string{
		"0 0 * * thr": `day of the week: "thr" is not one of sun, mon,`, "0 0 mon * *": `day of the month: "mon" is not a number`,
		"30 24 * * *": "hour: ", "0 0 0 * *": "day of the month: ", "*/90 * * * *": "minute: ",
	} {
		if _, err := cron.Parse(expr, "UTC"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error with %q", expr, err, want)
		}
	}
	for _, zone := range []string{"", "Local", "localtime", "right/UTC", "Berlin", "Europe", "Europe//Berlin", "+02:00", "../UTC", "/etc/localtime"} {
		check("@daily", zone, "zone")
	}
}

// fieldItems returns items for a field whose maximum is last, both valid and invalid.
func fieldItems(last int, names []string) []string {
	values := slices.Clone(names)
	for _, n := range []int{0, 1, last / 2, last - 1, last, last + 1, last + 2, 2 * last, 2*last + 1, 2*last + 2, 2*last + 3} {
		values = append(values, fmt.Sprint(n))
	}
	ranges := append([]string{"*", "?"}, values...)
	for _, from := range values {
		for _, to := range values {
			ranges = append(ranges, from+"-"+to)
		}
	}

	var items []string
	for _, r := range ranges {
		items = append(items, r)
		for _, step := range []int{0, 1, 2, 3, last, last + 1} {
			items = append(items, fmt.Sprintf("%s/%d", r, step))
		}
	}
	return items
}

// Stored schedules must keep their times, and the nodes of a pair must agree during an upgrade, whatever go-cron changes.
// Each digest covers which expressions release 0.12.0 accepts, and their first slots. The library sees only UTC.
func TestParse_agreesWithRelease012(t *testing.T) {
	start := mustTime(t, "2027-12-31T23:59Z")
	for _, c := range []struct {
		formats []string
		last    int
		names   string
		want    string
	}{
		{[]string{"%s,7 0 * * *"}, 59, "", "2fa95202"},
		{[]string{"0 %s,7 * * *"}, 23, "", "59330129"},
		{[]string{"0 0 %s,7 * *", "0 0 %s * mon"}, 31, "", "c00576fb"},
		{[]string{"0 0 1 %s,7 *"}, 12, "jan feb nov dec", "f263c720"},
		{[]string{"0 0 * * %s,3", "0 0 13 * %s"}, 7, "sun mon fri sat", "6dcc481f"},
	} {
		digest := crc32.NewIEEE()
		for _, item := range fieldItems(c.last, strings.Fields(c.names)) {
			for _, format := range c.formats {
				expr := fmt.Sprintf(format, item)
				calendar, err := cron.Parse(expr, "UTC")
				if err != nil {
					continue
				}
				at := start
				for range c.last + 2 {
					at = calendar.Next(at).At
					fmt.Fprintln(digest, expr, at.Unix())
				}
			}
		}
		if got := fmt.Sprintf("%08x", digest.Sum32()); got != c.want {
			t.Errorf("slots of %q: got digest %s, want %s", c.formats, got, c.want)
		}
	}
}

// changes has the days around changes of the clock in both directions.
var changes = map[string][]string{
	"Europe/Berlin":       {"2025-03-30", "2025-10-26"},
	"America/New_York":    {"2025-03-09", "2025-11-02"},
	"Australia/Lord_Howe": {"2025-04-06", "2025-10-05"}, // by half an hour
	"America/Santiago":    {"2025-04-06", "2025-09-07"}, // at midnight
	"America/Havana":      {"2025-03-09", "2025-11-02"}, // repeats midnight
	"Pacific/Chatham":     {"2025-04-06", "2025-09-28"}, // at 02:45
	"Asia/Kolkata":        {"2024-12-31"},
}

// randomField returns a field for crontab, and the same for systemd.
func randomField(r *rand.Rand, likely []int, last int) (crontab, systemd string) {
	a, b := likely[r.IntN(len(likely))], likely[r.IntN(len(likely))]
	a, b = min(a, b), max(a, b)
	step := 2 + r.IntN(last/2)
	switch r.IntN(5) {
	case 0:
		// systemd's own steps lose times when they overflow into the next hour or day.
		list := "0"
		for n := step; n <= last; n += step {
			list += fmt.Sprint(",", n)
		}
		return fmt.Sprintf("*/%d", step), list
	case 1:
		return fmt.Sprintf("%d-%d", a, min(a+2, last)), fmt.Sprintf("%d..%d", a, min(a+2, last))
	case 2:
		return fmt.Sprintf("%d,%d", a, b), fmt.Sprintf("%d,%d", a, b)
	}
	return fmt.Sprint(a), fmt.Sprint(a)
}

func randomExpr(r *rand.Rand) (crontab, systemd string) {
	minute, systemdMinute := randomField(r, []int{0, 15, 29, 30, 45, 58}, 59)
	hour, systemdHour := randomField(r, []int{0, 1, 2, 3, 22, 23}, 23)
	if r.IntN(4) == 0 {
		hour, systemdHour = "*", "*"
	}
	day := r.IntN(6)
	weekday := []string{"*", "*", "*", "0", "6-7", "mon-SAT"}[day]
	systemdWeekday := []string{"", "", "", "Sun ", "Sat,Sun ", "Mon..Sat "}[day]
	return fmt.Sprintf("%s %s * * %s", minute, hour, weekday), fmt.Sprintf("%s*-*-* %s:%s:00", systemdWeekday, systemdHour, systemdMinute)
}

var systemdTime = regexp.MustCompile(`(?m)^ *(?:Next elapse|Iter[^:]*): \w+ (\S+ \S+) UTC$`)

// systemdSlots returns the next times of an expression, according to systemd. They end early if systemd
// gives up, as it can at a time that the clock skips.
func systemdSlots(t *testing.T, expr string, after time.Time) (slots []time.Time) {
	t.Helper()
	cmd := exec.Command("systemd-analyze", "calendar", "--iterations=10", fmt.Sprint("--base-time=@", after.Unix()), expr)
	cmd.Env = append(os.Environ(), "TZ=UTC", "LC_ALL=C")
	out, err := cmd.CombinedOutput()
	for _, m := range systemdTime.FindAllStringSubmatch(string(out), -1) {
		at, _ := time.Parse(time.DateTime, m[1]) // a zero time fails the comparison
		slots = append(slots, at)
	}
	if strings.Contains(string(out), "Failed to determine next elapse") {
		t.Logf("systemd gave up on %q after %d times", expr, len(slots))
	} else if err != nil || len(slots) != 10 {
		t.Fatalf("%v: %v, %d times in\n%s", cmd, err, len(slots), out)
	}
	return slots
}

// Our slots are those of systemd, and deliberately two more: one for the times that the clock skips, and
// the second round of a repeated hour for an expression that matches every hour.
func TestNext_agreesWithSystemd(t *testing.T) {
	tier.Slow(t)
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		t.Skip("systemd-analyze is not installed")
	}
	for zone, days := range changes {
		for i, day := range days {
			r := rand.New(rand.NewPCG(uint64(len(zone)), uint64(i)))
			loc, _ := time.LoadLocation(zone) // mustParse checks it
			midnight, _ := time.ParseInLocation(time.DateOnly, day, loc)
			after := midnight.Add(-150 * time.Minute)
			for range tier.Repeats(4, 20) {
				crontab, systemd := randomExpr(r)
				want := systemdSlots(t, systemd+" "+zone, after)
				calendar := mustParse(t, crontab, zone)
				for s := calendar.Next(after); len(want) > 0; s = calendar.Next(s.At) {
					if s.At.Equal(want[0]) {
						want = want[1:]
					} else if s.At.After(want[0]) || !isDeliberate(s) {
						t.Errorf("%q in %s: got %v, but systemd has %v", crontab, zone, s.At, want[0].In(loc))
						break
					}
				}
			}
		}
	}
}

func isDeliberate(s cron.Slot) bool {
	const layout = "2006-01-02T15:04"
	local := s.At.Format(layout)
	if followsElapsedTime := len(s.Local) > len(layout); !followsElapsedTime {
		return s.Local != local
	}
	return s.At.Add(-time.Hour).Format(layout) == local || s.At.Add(-30*time.Minute).Format(layout) == local
}

// checkSlots checks that slots advance, have distinct keys, and do not depend on when a node looks for them.
func checkSlots(t *testing.T, c *cron.Calendar, start time.Time) {
	t.Helper()
	seen := map[string]bool{}
	at := start
	for range 6 {
		s := c.Next(at)
		if !s.At.After(at) || seen[s.Local] {
			t.Fatalf("after %v: got %v, having seen %v", at, s, seen)
		}
		seen[s.Local] = true
		if other := c.Next(s.At.Add(-time.Nanosecond)); other.Local != s.Local {
			t.Fatalf("just before %v: got %v", s, other)
		}
		for _, now := range []time.Time{s.At, c.Next(s.At).At.Add(-time.Nanosecond)} {
			if latest, _ := c.Latest(start, now); latest.Local != s.Local {
				t.Fatalf("the latest slot at %v: got %v, want %v", now, latest, s)
			}
			if latest, found := c.Latest(s.At, now); found {
				t.Fatalf("between %v and %v: got %v", s.At, now, latest)
			}
		}
		at = s.At
	}
}

func TestSlots_areTheSameFromEveryStart(t *testing.T) {
	for zone, days := range changes {
		r := rand.New(rand.NewPCG(uint64(len(zone)), 0))
		for _, day := range slices.Repeat(days, 10) {
			expr, _ := randomExpr(r)
			checkSlots(t, mustParse(t, expr, zone), mustTime(t, day+"T00:00Z").Add(-time.Duration(r.Int64N(int64(16*time.Hour)))))
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, expr := range []string{"30 2 * * *", "*/5 1-3,7 */2 jan-mar sat-sun", "@hourly", "0 0 29 2 *"} {
		f.Add(expr, uint32(1743290000))
	}
	f.Fuzz(func(t *testing.T, expr string, unix uint32) {
		if c, err := cron.Parse(expr, "Australia/Lord_Howe"); err == nil {
			checkSlots(t, c, time.Unix(int64(unix), 0))
		}
	})
}
