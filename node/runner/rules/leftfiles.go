package rules

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"
)

// IsResultLeft reports whether the files that a job without declared results has left on another machine seem to be its
// result. Otherwise they are presumed to be logs or scratch files. cells has the job's input, and printed is the size of
// its stdout.
func IsResultLeft(left, cells []string, printed int64) bool {
	if len(left) == 0 {
		return false
	}
	return printed == 0 || slices.ContainsFunc(left, func(name string) bool { return IsNamedAfter(name, cells) })
}

// IsNamedAfter reports whether a file's name contains one of the values, without its directory and extensions.
func IsNamedAfter(name string, values []string) bool {
	return slices.ContainsFunc(values, func(value string) bool {
		base := filepath.Base(value)
		stem, _, _ := strings.Cut(base, ".")
		return value != "" && value != "." && ContainsToken(name, cmp.Or(stem, base))
	})
}

// ContainsToken reports whether text has token, other than within a longer word or number.
func ContainsToken(text, token string) bool {
	for i := range len(text) - len(token) + 1 {
		if strings.HasPrefix(text[i:], token) && isBoundary(text, i) && isBoundary(text, i+len(token)) {
			return true
		}
	}
	return false
}

// isBoundary reports whether position i of text is not between two digits or between two ASCII letters.
func isBoundary(text string, i int) bool {
	if i == 0 || i == len(text) {
		return true
	}
	pair := strings.ToLower(text[i-1 : i+1])
	return strings.Trim(pair, "0123456789") != "" && strings.Trim(pair, "abcdefghijklmnopqrstuvwxyz") != ""
}
