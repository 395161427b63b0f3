package display

import (
	"fmt"
	"strings"

	"workmanager/jobs"
)

// List joins the first hundred names, and counts the others.
func List(names []string) string {
	const most = 100
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %s more", strings.Join(names[:most], ", "), jobs.Commas(int64(len(names)-most)))
}
