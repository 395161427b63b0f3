package cron

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs/lib/lazyregexp"
)

// fixedZones has the zones without summer time whose names are often used for a region that has it.
var fixedZones = map[string]struct{ region, zone string }{
	"EST": {"US Eastern", "America/New_York"},
	"MST": {"US Mountain", "America/Denver"},
}

// Warnings returns the ways in which a valid expression and zone may not mean what their author intended.
func Warnings(expr, zone string) []string {
	var warnings []string
	if meant, ok := fixedZones[zone]; ok {
		warnings = append(warnings, fmt.Sprintf("zone %s has no summer time; for %s time use %s", zone, meant.region, meant.zone))
	}
	if equivalent, ok := withoutOverflows(expr); ok {
		warnings = append(warnings, fmt.Sprintf("a step starts above its field's maximum, so the expression means %q", equivalent))
	}
	if field, ok := ambiguousWeekdays(expr); ok {
		warnings = append(warnings, weekdayWarning(field))
	}
	return warnings
}

// withoutOverflows returns an equivalent expression, if expr has items that parseOverflow accepts.
func withoutOverflows(expr string) (equivalent string, hasOverflow bool) {
	fields, err := splitFields(expr)
	if err != nil {
		return "", false
	}

	for i, field := range fields {
		var items []string
		for item := range strings.SplitSeq(field, ",") {
			if wrapped, ok := wrapOverflow(i, item); ok {
				item, hasOverflow = wrapped, true
			}
			if item != "" {
				items = append(items, item)
			}
		}

		fields[i] = strings.Join(items, ",")
		switch {
		case fields[i] == "": // the other day field decides alone
			fields[i] = "*"
		case fields[i][0] == '*' && field[0] != '*': // a leading star would change how the day fields combine
			fields[i] = "?" + fields[i][1:]
		}
	}
	return strings.Join(fields, " "), hasOverflow
}

// weekdayNumber matches a number in a field, including the slash if the number is a step.
var weekdayNumber = lazyregexp.New(`/?\d+`)

// ambiguousWeekdays returns the field for the day of the week, if it has numeric days and the expression may have been
// written for EventBridge or Quartz. Those require "?" as the day of the month when a day of the week is given. They
// number the days from 1 for Sunday, so an expression with a 0 was not written for them.
func ambiguousWeekdays(expr string) (field string, ok bool) {
	fields, err := splitFields(expr)
	if err != nil || fields[dayField] != "?" {
		return "", false
	}
	field = fields[weekdayField]
	var days []int
	for _, text := range weekdayNumber.Compiled().FindAllString(field, -1) {
		if n, err := strconv.Atoi(text); err == nil {
			days = append(days, n)
		}
	}
	return field, len(days) > 0 && !slices.Contains(days, 0)
}

func weekdayWarning(field string) string {
	here, there := nameWeekdays(field, 0), nameWeekdays(field, 1)
	if n, err := strconv.Atoi(field); err == nil {
		return fmt.Sprintf("day of the week %d is %s here, but %s in EventBridge and Quartz; write %s or %s",
			n, time.Weekday(n%7), time.Weekday(n-1), here, there)
	}
	return fmt.Sprintf("days of the week %s are %s here, but %s in EventBridge and Quartz; write the names that you mean",
		strings.ToUpper(field), here, there)
}

// nameWeekdays replaces the numeric days in a field with their names, given the number of Sunday.
func nameWeekdays(field string, sunday int) string {
	named := weekdayNumber.Compiled().ReplaceAllStringFunc(field, func(text string) string {
		n, err := strconv.Atoi(text)
		if err != nil { // a step
			return text
		}
		return valueNames[weekdayField][(n-sunday)%7]
	})
	return strings.ToUpper(named)
}
