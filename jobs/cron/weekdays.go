package cron

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/lib/lazyregexp"
)

// CheckWeekdays returns a *jobs.Error if a valid expression has days of the week that its author may have numbered
// differently. Parse accepts it, because a stored schedule may have it.
func CheckWeekdays(expr string) error {
	if field, ok := ambiguousWeekdays(expr); ok {
		return jobs.Invalid("body", "cron", "value_error.const", "%s", describeAmbiguity(field))
	}
	return nil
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

func describeAmbiguity(field string) string {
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
