// Package timetext parses the durations and times of the HTTP API. The command line uses it too, so that it
// accepts the same spellings.
package timetext

import (
	"cmp"
	"errors"
	"math"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs/lib/lazyregexp"
)

const day = 24 * time.Hour

// ParseDuration reads a number of seconds, or a duration such as 90s, 1h30m, 7d or 1d12h. Every duration
// in a request accepts these formats. The caller checks the range, whose upper end is limit.
func ParseDuration(text string, limit time.Duration) (time.Duration, bool) {
	text = strings.TrimSpace(text)
	if d, err := time.ParseDuration(text); err == nil {
		return d, true
	}
	secs, ok := parseSeconds(text)
	if !ok {
		return 0, false
	}
	return ClampSeconds(secs, limit), true
}

// ClampSeconds converts seconds to a Duration. Extreme values are clamped to outside the range from 0 to
// limit, so that range checks still fail but the conversion cannot overflow.
func ClampSeconds(secs float64, limit time.Duration) time.Duration {
	return time.Duration(math.Round(min(max(secs, -1), 2*limit.Seconds()) * float64(time.Second)))
}

// daysPrefix matches a duration that starts with days or weeks, which time.ParseDuration lacks.
var daysPrefix = lazyregexp.New(`^(-?[0-9]+(?:\.[0-9]+)?)([dw])([0-9].*)?$`)

// parseSeconds reads a number of seconds, or a duration that starts with days or weeks.
func parseSeconds(s string) (float64, bool) {
	if secs, err := strconv.ParseFloat(s, 64); err == nil {
		return secs, !math.IsNaN(secs)
	}
	m := daysPrefix.FindStringSubmatch(s)
	if m == nil {
		return 0, false
	}
	days, _ := strconv.ParseFloat(m[1], 64) // the pattern guarantees a number
	if m[2] == "w" {
		days *= 7
	}
	if m[3] == "" || days < 0 {
		return days * day.Seconds(), true
	}
	rest, err := time.ParseDuration(m[3])
	return days*day.Seconds() + rest.Seconds(), err == nil
}

// timestamp matches RFC 3339, and the variants that date libraries print: a space for the T, no seconds,
// a zone without a colon. A space may stand for the zone's +, because a query decodes + as a space.
var timestamp = lazyregexp.New(`^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d)(:\d\d(?:\.\d+)?)?(?:(Z)| ?([-+ ])(\d\d)(?::?(\d\d))?)?$`)

// ErrNoZone is returned by ParseTime for a date and a time of day without a zone.
var ErrNoZone = errors.New("has no time zone; add Z for UTC, or an offset such as +02:00")

// ParseTime reads a time with a zone. The text of an error is meant to follow the quoted value.
func ParseTime(text string) (time.Time, error) {
	m := timestamp.FindStringSubmatch(strings.ToUpper(strings.TrimSpace(text)))
	if m == nil {
		return time.Time{}, errors.New("is not an RFC 3339 time with a zone")
	}
	date, clock, secs, zone := m[1], m[2], cmp.Or(m[3], ":00"), m[4]
	if sign := m[5]; sign != "" {
		zone = strings.Replace(sign, " ", "+", 1) + m[6] + ":" + cmp.Or(m[7], "00")
	}
	if zone == "" {
		return time.Time{}, ErrNoZone
	}
	at, err := time.Parse(time.RFC3339, date+"T"+clock+secs+zone)
	if err != nil {
		return time.Time{}, errors.New("is not a valid time")
	}
	return at, nil
}
