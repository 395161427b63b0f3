package jobs_test

import (
	"strings"
	"testing"

	"workmanager/jobs"
)

func TestParseRate_acceptsUsualForms(t *testing.T) {
	for text, want := range map[string]string{
		"100/1m": "100/1m", "100/m": "100/1m", "100/min": "100/1m", " 100 / Minute ": "100/1m", "100/60s": "100/1m",
		"5/s": "5/1s", "5/sec": "5/1s", "10/1.5s": "10/1.5s", "3/10 seconds": "3/10s", "1/ms": "1/1ms", "2/500ms": "2/500ms",
		"1000/1h": "1000/1h", "7/1h30m": "7/1h30m", "7/90s": "7/1m30s", "9/10m": "9/10m", "9/15mins": "9/15m",
		"1000/day": "1000/24h", "1/1.5d": "1/36h", "4/week": "4/168h", "4/31days": "4/744h",
	} {
		r, err := jobs.ParseRate(text)
		if err != nil || r.String() != want {
			t.Errorf("ParseRate(%q) = %v, %v; want %s", text, r, err, want)
		}
		if again, err := jobs.ParseRate(r.String()); err != nil || again != r {
			t.Errorf("ParseRate(%q) = %v, %v; want the same rate", r, again, err)
		}
	}
}

func TestParseRate_errorHasExample(t *testing.T) {
	for _, text := range []string{"", "100", "100/", "/m", "0/s", "-1/s", "1.5/s", "1/0", "1/60", "1/0s", "1/-1s", "1/1us", "1/32d",
		"1/month", "1/s/s", "1/1.2.3s", "1000000001/s", "99999999999999999999/s", "1/99999999999999999999d"} {
		if r, err := jobs.ParseRate(text); err == nil || !strings.Contains(err.Error(), "example: 100/1m") {
			t.Errorf("ParseRate(%q) = %v, %v; want an error with an example", text, r, err)
		}
	}
}
