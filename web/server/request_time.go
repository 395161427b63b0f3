package server

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/lazyregexp"
	"workmanager/web/api"
	"workmanager/web/api/timetext"
)

// This file parses durations and times. The parameter named "in" is the value's location: "query" or "body".

const day = 24 * time.Hour

// checkLeasable rejects a delayed job that its submitter wants to lease at once.
func checkLeasable(spec *jobs.TaskSpec) error {
	if spec.TTL > 0 && spec.RunAt.After(time.Now()) {
		return jobs.Invalid("query", "lease", "value_error.const", "a job with delay or run_at cannot be leased on submission; remove lease, as in POST /v1/kinds/mail/jobs?delay=10m")
	}
	return nil
}

// parseDelay reads a duration from 0 to limit, and rounds it to microseconds.
func parseDelay(in, name, value string, limit time.Duration) (time.Duration, error) {
	d, ok := timetext.ParseDuration(value, limit)
	switch {
	case !ok:
		return 0, jobs.Invalid(in, name, "type_error.duration", "value is not a duration: %q; give seconds, or a number with a unit such as 90s, 10m or 1d", jobs.Clip(value))
	case d < 0:
		return 0, jobs.Invalid(in, name, "value_error.duration", "%q is negative; example: 10m", jobs.Clip(value))
	case d > limit:
		return 0, jobs.Invalid(in, name, "value_error.duration", "%q is more than the limit of %dd; example: 10m", jobs.Clip(value), limit/day)
	}
	return d.Round(time.Microsecond), nil
}

// durationOf converts a number of seconds from a request body. The caller must check that the result is from 0 to
// jobs.MaxTimeout.
func durationOf(secs float64) time.Duration { return timetext.ClampSeconds(secs, jobs.MaxTimeout) }

func errDuration(name, text string) error {
	return jobs.Invalid("query", name, "type_error.duration", "value is not a duration: %q; give seconds, or a number with a unit such as 90s or 10m", jobs.Clip(text))
}

// maxAge is the limit for a duration in the filter "since". A longer one selects the same jobs.
const maxAge = 100 * 365 * day

// parseSince reads the filter "since": a time, a UTC date, or a duration before now. It returns the zero time for "".
func parseSince(in, value string) (time.Time, error) {
	if value == "" {
		return time.Time{}, nil
	}
	for _, layout := range []string{time.RFC3339, time.DateOnly} {
		if at, err := time.Parse(layout, strings.ReplaceAll(value, " ", "+")); err == nil { // a query decodes "+" as a space
			return at, nil
		}
	}
	if d, ok := timetext.ParseDuration(value, maxAge); ok && d >= 0 && !isTimeAsNumber(value) {
		return time.Now().Add(-d), nil
	}
	at, err := timetext.ParseTime(value)
	switch {
	case errors.Is(err, timetext.ErrNoZone):
		return at, jobs.Invalid(in, "since", "value_error.datetime", "%q %v", jobs.Clip(value), err)
	case err != nil:
		return at, jobs.Invalid(in, "since", "value_error.datetime", "invalid time %q; give a time such as 2026-11-26T12:00:00Z, a date, or a duration such as 2h or 7d", jobs.Clip(value))
	}
	return at, nil
}

// isTimeAsNumber reports whether value looks like a Unix time, or a date such as 20261126. As seconds before now,
// it would select far more jobs than were meant.
func isTimeAsNumber(value string) bool {
	value = strings.TrimSpace(value)
	if _, err := time.Parse("20060102", value); err == nil {
		return true
	}
	secs, err := strconv.ParseFloat(value, 64)
	return err == nil && secs > jobs.MaxDelay.Seconds()
}

// parseTime reads a time with a zone, at most jobs.MaxDelay from now.
func parseTime(in, name, value string) (time.Time, error) {
	invalid := func(why string) (time.Time, error) {
		example := time.Now().Add(day).UTC().Truncate(time.Hour).Format(time.RFC3339)
		return time.Time{}, jobs.Invalid(in, name, "value_error.datetime", "%q %s; example: %s", jobs.Clip(value), why, example)
	}
	at, err := timetext.ParseTime(value)
	if err != nil {
		return invalid(err.Error())
	}
	if time.Until(at) > jobs.MaxDelay {
		return invalid(fmt.Sprintf("is more than %d days ahead, which is the limit", jobs.MaxDelay/day))
	}
	return at, nil
}

// setRetryAfter parses value into report.RetryAfter, the delay before the next attempt. The caller must fill in
// report.Final first, because a final failure cannot have such a delay.
func setRetryAfter(report *jobs.TaskReport, in, value string) error {
	if report.Final {
		return jobs.Invalid(in, "retry_after", "value_error.const", "a final failure is not retried; give final or retry_after, not both; example: retry_after=60s")
	}
	d, err := parseDelay(in, "retry_after", value, jobs.MaxRetryDelay)
	report.RetryAfter = max(d, time.Nanosecond) // 0 would select the default delay
	return err
}

// setSnoozeScope applies the parameter "scope" to a report whose other fields are set.
func setSnoozeScope(report *jobs.TaskReport, scope string) error {
	const example = "example: back=true&retry_after=30s&scope=kind"
	if scope != api.ScopeKind {
		return jobs.Invalid("query", "scope", "value_error.const", "%q is not %s, the only scope; %s", jobs.Clip(scope), api.ScopeKind, example)
	}
	if !report.Back || report.RetryAfter <= 0 {
		return jobs.Invalid("query", "scope", "value_error.const", "only a snooze has a scope, so give back and retry_after too; %s", example)
	}
	report.SnoozesKind = true
	return nil
}

// numericRetryAfter matches the member retry_after with a number as its value.
var numericRetryAfter = lazyregexp.New(`("retry_after"\s*:\s*)(-?[0-9][0-9.eE+-]*)`)

// quoteRetryAfter quotes a numeric retry_after in a report, because api.WorkReport.RetryAfter is a string.
func quoteRetryAfter(line []byte) []byte {
	if !bytes.Contains(line, []byte(`"retry_after"`)) {
		return line
	}
	return numericRetryAfter.Compiled().ReplaceAll(line, []byte(`$1"$2"`))
}
