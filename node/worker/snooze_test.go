package worker

import (
	"testing"
	"time"

	"workmanager/jobs"
)

func TestSnoozeTime(t *testing.T) {
	for stderr, want := range map[string]time.Duration{
		"":                           DefaultSnooze,
		"busy\nRetry-After: 5\n":     5 * time.Second,
		"retry-after:1.5\r\n\n":      1500 * time.Millisecond,
		"Retry-After: 5\nother\n":    DefaultSnooze,
		"Retry-After: -5":            DefaultSnooze,
		"Retry-After: NaN":           DefaultSnooze,
		"Retry-After: 9999999999999": jobs.MaxRetryDelay,
	} {
		if got := snoozeTime([]byte(stderr)); got != want {
			t.Errorf("snoozeTime(%q) = %s, want %s", stderr, got, want)
		}
	}
}
