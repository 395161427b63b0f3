package display

import (
	"testing"
	"time"
)

func TestDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{
		-1: "0s", 1234 * time.Microsecond: "1.2ms", 4567 * time.Millisecond: "4.6s", 42 * time.Second: "42s", 90 * time.Second: "1m30s",
		26 * time.Hour: "26h00m", 72 * time.Hour: "3 days", 70 * 365 * 24 * time.Hour: "70 years",
	} {
		if got := Duration(d); got != want {
			t.Errorf("Duration(%d) = %s, want %s", d, got, want)
		}
	}
}

func TestNumber(t *testing.T) {
	for f, want := range map[float64]string{0: "0", 6.34: "6.3", 999: "999", 12.9e6: "12.9M", 1e12: "1T", 1500: "1.5K"} {
		if got := Number(f); got != want {
			t.Errorf("Number(%g) = %s, want %s", f, got, want)
		}
	}
}
