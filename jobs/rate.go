package jobs

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// Bounds of a Rate.
const (
	MaxRateCount  = 1_000_000_000
	MinRatePeriod = time.Millisecond
	MaxRatePeriod = 31 * day
)

const (
	day         = 24 * time.Hour
	exampleRate = "100/1m"
)

// Rate is a number of attempts that may start per period. The zero Rate means no limit.
type Rate struct {
	Count int
	Per   time.Duration
}

// periodUnits are the units of a period, without the plural s.
var periodUnits = map[string]time.Duration{
	"ms": time.Millisecond,
	"s":  time.Second, "sec": time.Second, "second": time.Second,
	"m": time.Minute, "min": time.Minute, "minute": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour,
	"d": day, "day": day,
	"w": 7 * day, "week": 7 * day,
}

// ParseRate parses COUNT/PERIOD, such as "100/1m", "5/s", "10/1.5s" or "1000/day".
func ParseRate(text string) (Rate, error) {
	r, err := parseRate(text)
	if err != nil {
		return Rate{}, fmt.Errorf("invalid rate %q: %w; example: %s", Clip(text), err, exampleRate)
	}
	return r, nil
}

func parseRate(text string) (Rate, error) {
	count, period, ok := strings.Cut(text, "/")
	if !ok {
		return Rate{}, errors.New("want a count, a slash and a period")
	}
	n, err := strconv.Atoi(strings.TrimSpace(count))
	if err != nil {
		return Rate{}, fmt.Errorf("the count must be a whole number from 1 to %s", Commas(MaxRateCount))
	}
	per, ok := parsePeriod(strings.ToLower(strings.TrimSpace(period)))
	if !ok {
		return Rate{}, errors.New("the period must be a duration with one of the units ms, s, m, h and d")
	}
	r := Rate{Count: n, Per: per}
	return r, r.check()
}

// parsePeriod parses a Go duration, or an optional number and one of periodUnits.
func parsePeriod(text string) (time.Duration, bool) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, true
	}
	name := strings.TrimLeft(text, "0123456789.")
	n, err := strconv.ParseFloat(cmp.Or(strings.TrimSuffix(text, name), "1"), 64)
	name = strings.TrimSpace(name)
	unit := cmp.Or(periodUnits[name], periodUnits[strings.TrimSuffix(name, "s")])
	if err != nil || unit == 0 {
		return 0, false
	}
	return time.Duration(math.Round(min(n*float64(unit), float64(2*MaxRatePeriod)))), true
}

func (r Rate) check() error {
	if r.Count < 1 || r.Count > MaxRateCount {
		return fmt.Errorf("the count must be from 1 to %s", Commas(MaxRateCount))
	}
	if r.Per < MinRatePeriod || r.Per > MaxRatePeriod {
		return fmt.Errorf("the period must be from %v to %d days", MinRatePeriod, MaxRatePeriod/day)
	}
	return nil
}

// String returns the form that ParseRate reads, such as "100/1m", or "" for the zero Rate.
func (r Rate) String() string {
	if r == (Rate{}) {
		return ""
	}
	period := r.Per.String()
	if strings.HasSuffix(period, "m0s") {
		period = strings.TrimSuffix(period, "0s")
	}
	if strings.HasSuffix(period, "h0m") {
		period = strings.TrimSuffix(period, "0m")
	}
	return fmt.Sprintf("%d/%s", r.Count, period)
}
