package jobs

import (
	"maps"
	"slices"
	"unicode/utf8"
)

// MaxHeadersBytes limits the total size of the names and values of a job's headers.
const MaxHeadersBytes = 2048

// CheckHeaders returns an *Error if h is not valid as the headers of a job. The message quotes no value, because
// headers are as private as the job's input.
func CheckHeaders(where string, h map[string]string) error {
	if size := headersSize(h); size > MaxHeadersBytes {
		return Invalid(where, "headers", "value_error.any_str.max_length", "the names and values have %d bytes, at most %d are allowed; send larger data as the input", size, MaxHeadersBytes)
	}
	if _, hasEmptyName := h[""]; hasEmptyName {
		return Invalid(where, "headers", "value_error.str", "a name is empty")
	}
	for name, value := range h {
		if !utf8.ValidString(name) || !utf8.ValidString(value) {
			return Invalid(where, "headers", "value_error.str", "a name or a value is not valid UTF-8")
		}
	}
	return nil
}

// headersSize returns the number of bytes in the names and values of h.
func headersSize(h map[string]string) (n int) {
	for name, value := range h {
		n += len(name) + len(value)
	}
	return n
}

// needsHeaders reports whether the job may still be leased, at once or after a retry. Headers are deleted
// with the input.
func (j *Job) needsHeaders() bool { return j.Rank <= Failed && !j.Missing }

// mergeHeaders returns the greater of two sets of headers, in an order in which the empty set is the least. So a row
// that was stored without them does not erase them. Two sets differ only if both nodes accepted one key.
func mergeHeaders(a, b map[string]string) map[string]string {
	switch {
	case len(a) == 0:
		return b
	case len(b) == 0 || maps.Equal(a, b):
		return a
	case slices.Compare(sortedPairs(a), sortedPairs(b)) < 0:
		return b
	}
	return a
}

// sortedPairs returns each name of h followed by its value, in the order of the names.
func sortedPairs(h map[string]string) (pairs []string) {
	for _, name := range slices.Sorted(maps.Keys(h)) {
		pairs = append(pairs, name, h[name])
	}
	return pairs
}
