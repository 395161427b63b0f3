// Package cron defines schedules, which submit a job at the times of a crontab expression. One such time
// is a slot. The package computes slots and their jobs, and has no clock; node/service/programjobs submits the jobs.
package cron

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // for machines without a zone database

	gocron "github.com/netresearch/go-cron"

	"workmanager/jobs"
	"workmanager/jobs/lib/lazyregexp"
)

const (
	maxExprBytes = 512
	// searchYears exceeds the longest wait for a slot: 40 years, for a February 29 on a given weekday.
	searchYears = 50
	// allHours is the bit set of an hour field that matches every hour.
	allHours = 1<<24 - 1
)

// Calendar is a crontab expression in a time zone.
//
// An expression that matches every hour follows elapsed time: it has no slots in an hour that the clock
// skips, and has them twice in an hour that the clock repeats. Any other expression has one slot per
// local time, when the clock first reaches or passes that time.
type Calendar struct {
	spec *gocron.SpecSchedule // works on the zone's wall-clock times, represented as if they were UTC
	zone *time.Location
}

// Slot is a time at which a schedule submits a job.
type Slot struct {
	At time.Time // in the calendar's zone
	// Local is the wall-clock time that the expression matched, which differs from At if the clock skipped it. It
	// includes a UTC offset only if the expression matches every hour, and so follows elapsed time (see Calendar).
	Local string
}

const localLayout = "2006-01-02T15:04"

// Parse returns the calendar of an expression and an IANA zone, or a *jobs.Error that names the field.
func Parse(expr, zone string) (*Calendar, error) {
	spec, err := parseExpr(expr)
	if err != nil {
		return nil, jobs.Invalid("body", "cron", "value_error.cron", `invalid expression %q: %v; example: "30 2 * * *"`, jobs.Clip(expr), err)
	}
	loc, err := time.LoadLocation(zone)
	if err != nil || !isPortableZone(zone) {
		return nil, jobs.Invalid("body", "zone", "value_error.zone", "%q is not an IANA time zone, whose names are case-sensitive; example: Europe/Berlin", jobs.Clip(zone))
	}
	return &Calendar{spec: spec, zone: loc}, nil
}

// isPortableZone rejects the names that depend on the machine, such as Local, localtime and right/UTC.
func isPortableZone(name string) bool {
	return name != "Local" && path.Clean(name) == name && 'A' <= name[0] && name[0] <= 'Z'
}

var shorthands = map[string]string{
	"@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *", "@monthly": "0 0 1 * *", "@weekly": "0 0 * * 0",
	"@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@hourly": "0 * * * *",
}

// The fields of an expression.
const (
	minuteField = iota
	hourField
	dayField
	monthField
	weekdayField
	numFields
)

var fieldNames = [numFields]string{"minute", "hour", "day of the month", "month", "day of the week"}

// valueNames has the names that each field allows, in ascending order.
var valueNames = [numFields][]string{
	monthField:   {"jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"},
	weekdayField: {"sun", "mon", "tue", "wed", "thu", "fri", "sat"},
}

// fullSteps has, by field, the step that is as large as the field's whole range, and the one value that it matches.
// crontab accepts such a step and the go-cron library's standard parser does not.
var fullSteps = map[int]struct{ step, value string }{
	minuteField: {"*/60", "0"}, hourField: {"*/24", "0"}, monthField: {"*/12", "1"},
}

// fieldBounds has the lowest and the highest value of each field.
var fieldBounds = [numFields]struct{ low, high int }{{0, 59}, {0, 23}, {1, 31}, {1, 12}, {0, 7}}

func parseExpr(expr string) (*gocron.SpecSchedule, error) {
	fields, err := splitFields(expr)
	if err != nil {
		return nil, err
	}

	var bits [numFields]uint64
	for i, field := range fields {
		if full, ok := fullSteps[i]; ok && field == full.step {
			field = full.value
		}
		bits[i], err = parseField(i, field)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", fieldNames[i], err)
		}
	}

	spec := &gocron.SpecSchedule{
		Second: 1 << 0, Minute: bits[minuteField], Hour: bits[hourField],
		Dom: bits[dayField], Month: bits[monthField], Dow: bits[weekdayField],
		Location: time.UTC, MaxSearchYears: searchYears,
	}
	// As in crontab, a date need match only one of the day of the month and the day of the week. If either field
	// starts with a star, the date must match both.
	spec.DowOrDom = fields[dayField][0] != '*' && fields[weekdayField][0] != '*'
	if spec.Next(time.Unix(0, 0).UTC()).IsZero() {
		return nil, errors.New("it never fires, because none of its months has such a day")
	}
	return spec, nil
}

// splitFields returns the five fields of an expression, in lower case.
func splitFields(expr string) ([]string, error) {
	expr = strings.ToLower(strings.TrimSpace(expr))
	if long, ok := shorthands[expr]; ok {
		expr = long
	}
	fields := strings.Fields(expr)
	switch {
	case len(expr) > maxExprBytes:
		return nil, fmt.Errorf("it has %d bytes, at most %d are allowed", len(expr), maxExprBytes)
	case strings.HasPrefix(expr, "@"):
		return nil, errors.New("the shorthands are @hourly, @daily, @midnight, @weekly, @monthly, @yearly and @annually")
	case strings.HasPrefix(expr, "tz="), strings.HasPrefix(expr, "cron_tz="):
		return nil, errors.New("give the time zone separately, as zone")
	case len(fields) != numFields:
		return nil, fmt.Errorf("it has %s instead of 5 (%s); seconds and years are not supported", jobs.Plural(len(fields), "field"), strings.Join(fieldNames[:], ", "))
	}
	return fields, nil
}

// listItem matches one item of a field's comma-separated list. The submatches are the first value, the last value of a
// range, and the /step.
var listItem = lazyregexp.New(`^(?:[*?]|(\d+|[a-z]{3})(?:-(\d+|[a-z]{3}))?)(/\d+)?$`)

// parseField returns the bit set of the i-th field. The library parses each item on its own, since its errors name no field.
func parseField(i int, field string) (uint64, error) {
	var all uint64
	for item := range strings.SplitSeq(field, ",") {
		if err := checkItem(item, valueNames[i]); err != nil {
			return 0, err
		}
		bits, ok := parseOverflow(i, item)
		if !ok {
			var err error
			if bits, err = parseItem(i, item); err != nil {
				return 0, err
			}
		}
		all |= bits
	}

	// A day field may match nothing if the other one matches.
	if all == 0 && i != dayField && i != weekdayField {
		return 0, fmt.Errorf("%q starts above the maximum, %d", jobs.Clip(field), fieldBounds[i].high)
	}
	return all, nil
}

// parseItem returns the library's bit set for one item of the i-th field.
func parseItem(i int, item string) (uint64, error) {
	alone := slices.Repeat([]string{"*"}, numFields)
	alone[i] = item
	parsed, err := gocron.ParseStandard(strings.Join(alone, " "))
	if err != nil {
		return 0, err
	}
	spec := parsed.(*gocron.SpecSchedule) //nolint:forcetypeassert // only descriptors have other types
	return [numFields]uint64{spec.Minute, spec.Hour, spec.Dom, spec.Month, spec.Dow}[i], nil
}

// parseOverflow parses an item "N/step" whose N is above the field's maximum, exactly as release 0.12.0 does. The library
// rejects such items, but stored schedules may have them. N wraps around once, so the minutes "60/15" are "0/15".
// An N that is still too high matches nothing.
func parseOverflow(i int, item string) (bits uint64, ok bool) {
	wrapped, ok := wrapOverflow(i, item)
	if wrapped == "" {
		return 0, ok
	}
	bits, err := parseItem(i, wrapped)
	return bits, err == nil
}

// wrapOverflow returns what an item that parseOverflow accepts stands for, or "" if it matches nothing.
func wrapOverflow(i int, item string) (wrapped string, ok bool) {
	low, high := fieldBounds[i].low, fieldBounds[i].high
	firstText, stepText, _ := strings.Cut(item, "/")
	first, firstErr := strconv.Atoi(firstText)
	step, stepErr := strconv.Atoi(stepText)
	if firstErr != nil || stepErr != nil || first <= high || step == 0 {
		return "", false
	}

	first -= high - low + 1
	if first > high {
		return "", first > high+1 || step == 1
	}
	return fmt.Sprintf("%d/%d", first, step), true
}

// checkItem rejects what the library would accept with an unexpected meaning, such as "*-5", "" and "50-5". It also
// rejects "fri-mon/2", whose meaning depends on the library's version.
func checkItem(item string, names []string) error {
	m := listItem.FindStringSubmatch(item)
	if m == nil {
		return fmt.Errorf("%q is not *, a number, a name of three letters or a range, with an optional /step", jobs.Clip(item))
	}
	if err := cmp.Or(checkValue(m[1], names), checkValue(m[2], names)); err != nil {
		return err
	}

	first, firstErr := strconv.Atoi(m[1])
	last, lastErr := strconv.Atoi(m[2])
	isNumeric := firstErr == nil && lastErr == nil
	if isNumeric && first > last {
		return fmt.Errorf("the range %q descends; write it as two ranges", item)
	}
	if m[2] != "" && (firstErr == nil) != (lastErr == nil) {
		return fmt.Errorf("the range %q mixes a name and a number", item)
	}
	wraps := m[2] != "" && slices.Index(names, m[1]) > slices.Index(names, m[2])
	if wraps && m[3] != "" {
		return fmt.Errorf("the range %q wraps around and has a step; write it as a list", item)
	}
	return nil
}

// checkValue returns an error if value is a name, but not one of names.
func checkValue(value string, names []string) error {
	isName := value != "" && value[0] >= 'a'
	switch {
	case !isName || slices.Contains(names, value):
		return nil
	case names == nil:
		return fmt.Errorf("%q is not a number", value)
	}
	return fmt.Errorf("%q is not one of %s", value, strings.Join(names, ", "))
}

// Next returns the first slot after t.
func (c *Calendar) Next(t time.Time) Slot {
	if c.spec.Hour&allHours == allHours {
		return c.nextElapsed(t)
	}
	offset, _ := c.zoneOffset(t)
	local := c.spec.Next(t.UTC().Add(offset))
	for !c.firstInstantOf(local).After(t) { // skip local times that recur after the clock is set back
		local = c.spec.Next(local)
	}
	at := c.firstInstantOf(local)
	// When the clock is set forward, the times that it skips and the first time after them are the same instant.
	// They form one slot, whose Local is the last of them that the expression matches.
	for next := c.spec.Next(local); c.firstInstantOf(next).Equal(at); next = c.spec.Next(next) {
		local = next
	}
	return Slot{At: at.In(c.zone), Local: local.Format(localLayout)}
}

// nextElapsed is Next for an expression that matches every hour, and so follows elapsed time (see Calendar).
func (c *Calendar) nextElapsed(t time.Time) Slot {
	from := t.Truncate(time.Second).Add(time.Second)
	for {
		offset, end := c.zoneOffset(from)
		at := c.spec.Next(from.UTC().Add(offset - time.Second)).Add(-offset).In(c.zone)
		if at.Before(end) {
			return Slot{At: at, Local: at.Format(localLayout + "-07:00")}
		}
		from = end
	}
}

// firstInstantOf returns when the zone's clock first shows a local time, or a later one.
func (c *Calendar) firstInstantOf(local time.Time) time.Time {
	const maxOffset = 24 * time.Hour
	from := local.Add(-maxOffset)
	for {
		offset, end := c.zoneOffset(from)
		at := local.Add(-offset)
		if at.Before(from) {
			return from
		}
		if at.Before(end) {
			return at
		}
		from = end
	}
}

// zoneOffset returns the zone's offset at t, and a later time before which the offset does not change.
func (c *Calendar) zoneOffset(t time.Time) (offset time.Duration, end time.Time) {
	t = t.In(c.zone)
	_, seconds := t.Zone()
	_, end = t.ZoneBounds()
	switch {
	case end.IsZero():
		end = t.AddDate(searchYears, 0, 0)
	case !end.After(t): // ZoneBounds can end a leap year a day early
		end = t.Add(time.Hour)
	}
	return time.Duration(seconds) * time.Second, end
}

// Latest returns the last slot that is later than after and not later than now.
func (c *Calendar) Latest(after, now time.Time) (latest Slot, found bool) {
	// A growing window avoids enumerating all the slots of a frequent schedule.
	for window := time.Minute; ; window *= 2 {
		from := now.Add(-min(window, now.Sub(after)))
		for s := c.Next(from); !s.At.After(now); s = c.Next(s.At) {
			latest, found = s, true
		}
		if found || window >= now.Sub(after) {
			return latest, found
		}
	}
}
