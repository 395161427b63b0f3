package cron

import (
	"fmt"
	"strings"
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
