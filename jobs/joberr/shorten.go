package joberr

import "strings"

const (
	// MinLongBytes is the length from which an error counts as long. The result of RemoveMiddle is long too.
	MinLongBytes = headBytes + tailBytes
	// Gap replaces the middle of a long error. The Python and JavaScript clients use it too.
	Gap = " […] "

	headBytes, tailBytes = 700, 300
)

// RemoveMiddle shortens a long error so that a node stores all of it. It keeps the end, which often names the cause.
func RemoveMiddle(text string) string {
	if len(text) < MinLongBytes {
		return text
	}
	return strings.ToValidUTF8(text[:headBytes]+Gap+text[len(text)-tailBytes:], "")
}
