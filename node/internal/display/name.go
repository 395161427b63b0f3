package display

import (
	"strings"

	"workmanager/jobs"
)

// ClipName shortens a name to the node's limit, keeping the end.
func ClipName(name string) string {
	name = strings.ToValidUTF8(name, "\uFFFD") // JSON encoding would do this too, and it can lengthen the name
	if len(name) <= jobs.MaxNameBytes {
		return name
	}
	return strings.ToValidUTF8(name[len(name)-jobs.MaxNameBytes:], "")
}
