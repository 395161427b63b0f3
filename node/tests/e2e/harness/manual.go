//go:build linux

package harness

import (
	"regexp"
	"strings"
	"testing"
)

var (
	outputBlock = regexp.MustCompile("(?s)<!-- output of: ([^>]*) -->\n```text\n(.*?)```")

	// outputHeading matches the parts of an output that are the same in every run. Each alternative has one group.
	outputHeading = regexp.MustCompile(`(?m)` + strings.Join([]string{
		`^([A-Z][A-Z /]+)$`,                 // the head of a table
		`^(?:ok|skip|warn) +(\w+:)`,         // a check of doctor
		`^([A-Z][a-z]+:)`,                   // the state in job explain
		`^ +(launch into slot)`,             // an action in fleet explain
		`^([A-Z][a-z]+(?: [a-z]+)?) {2,}\S`, // a section of setup's plan
	}, "|"))
)

// ShownOutputs returns the outputs that a page of the manual shows, by command.
func ShownOutputs(t *testing.T, page string) map[string]string {
	t.Helper()
	shown := map[string]string{}
	for _, m := range outputBlock.FindAllStringSubmatch(ReadText(t, page), -1) {
		shown[m[1]] = m[2]
	}
	return shown
}

// CompareHeadings describes the first heading of the shown output that got lacks, or returns "" if it has them all.
// The widths of columns do not matter.
func CompareHeadings(shown, got string) string {
	headings := outputHeading.FindAllStringSubmatch(shown, -1)
	if len(headings) == 0 {
		return "the manual shows no output with headings"
	}

	for _, m := range headings {
		heading := collapseSpaces(strings.Join(m[1:], ""))
		if !strings.Contains(collapseSpaces(got), heading) {
			return "the manual shows " + heading + ", but the output is:\n" + got
		}
	}
	return ""
}

func collapseSpaces(s string) string { return strings.Join(strings.Fields(s), " ") }
