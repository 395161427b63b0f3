package jobs

import (
	"strconv"
)

// Clip shortens a caller's value for an error message.
func Clip(s string) string {
	const maxLen = 64
	if len(s) <= maxLen {
		return s
	}
	return Truncate(s, maxLen) + "…"
}

// Plural formats a count with its noun: "1 job", "12,480 jobs".
func Plural[N ~int | ~int64 | ~uint32](n N, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return Commas(int64(n)) + " " + what + "s"
}

// Commas formats n with thousands separators.
func Commas(n int64) string {
	if n < 0 {
		return "-" + Commas(-n)
	}
	s := strconv.FormatInt(n, 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
