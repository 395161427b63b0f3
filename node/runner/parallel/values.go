package parallel

import (
	"errors"
	"fmt"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// parseSize parses a number such as 500, 10k or 1.5M. A suffix in upper case or ending in i is a
// power of 1024.
func parseSize(text string) (int64, error) {
	m := regexp.MustCompile(`^(-?\d+\.?\d*)(?:([kmgtKMGT])(i?)[bB]?)?$`).FindStringSubmatch(strings.TrimSpace(text))
	if m == nil {
		return 0, errors.New("want a size, such as 500k or 10M")
	}
	n, _ := strconv.ParseFloat(m[1], 64) // the pattern matched
	if lower := strings.ToLower(m[2]); lower != "" {
		base := 1024.0
		if lower == m[2] && m[3] == "" {
			base = 1000
		}
		n *= math.Pow(base, float64(strings.Index("kmgt", lower)+1))
	}
	if math.Abs(n) > 1<<60 {
		return 0, errors.New("the size is too large")
	}
	return int64(n), nil
}

// parseDuration parses seconds, or a sum such as 1h30m, with the units s, m, h and d.
func parseDuration(text string) (time.Duration, error) {
	const term = `(\d+\.?\d*|\.\d+)([smhd]?)`
	text = strings.ToLower(strings.TrimSpace(text))
	if strings.HasSuffix(text, "%") || strings.HasSuffix(text, "auto") {
		return 0, errors.New("a time that adapts to the jobs is not supported; give seconds")
	}
	if !regexp.MustCompile(`^(?:` + term + `)+$`).MatchString(text) {
		return 0, errors.New("want seconds, or a time such as 0.5, 90s or 1h30m")
	}
	seconds := 0.0
	for _, m := range regexp.MustCompile(term).FindAllStringSubmatch(text, -1) {
		n, _ := strconv.ParseFloat(m[1], 64) // the pattern matched
		seconds += n * map[string]float64{"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}[m[2]]
	}
	return time.Duration(min(seconds, 1e9) * float64(time.Second)), nil
}

// maxSlots is the number of slots for -j 0, and the limit for other values.
const maxSlots = 4096

// parseSlots returns the number of slots for a value of -j. text may also name a file that contains the value.
func parseSlots(text string, cpus int) (int, error) {
	pattern := regexp.MustCompile(`^([-+]?)(\d+\.?\d*)(%?)$`)
	m := pattern.FindStringSubmatch(strings.TrimSpace(text))
	if m == nil {
		content, _ := os.ReadFile(text) // the error below covers a missing file
		m = pattern.FindStringSubmatch(strings.TrimSpace(string(content)))
	}
	if m == nil {
		return 0, fmt.Errorf("invalid -j %q: want N, 0, +N, -N, N%%, or a file with one of these", text)
	}
	n, _ := strconv.ParseFloat(m[1]+m[2], 64) // the pattern matched
	if m[3] != "" {
		n *= float64(cpus) / 100
	}
	if m[1] != "" {
		n += float64(cpus)
	} else if n == 0 && m[3] == "" {
		n = maxSlots
	}
	return int(min(max(math.Ceil(n), 1), maxSlots)), nil
}

// unescape replaces escapes such as \t, \0, \033 and \x1b. Other backslashes are kept. Inside
// {= =} it replaces only those that GNU parallel does (\n, \r, \t and octal), since \b and \\ belong to the Perl code.
func unescape(text string) string {
	return regexp.MustCompile(`(?s)\{=.*?=\}|\\(?:[0-7]{1,3}|x[[:xdigit:]]{1,2}|[abefnrtv\\])`).ReplaceAllStringFunc(text, func(escape string) string {
		if escape[0] == '{' {
			return regexp.MustCompile(`\\(?:[0-7]{3}|[0-7nrt])`).ReplaceAllStringFunc(escape, unescape)
		}
		digits, base := escape[1:], 8
		if i := strings.Index(`abefnrtv\`, digits); i >= 0 {
			return "\a\b\x1b\f\n\r\t\v\\"[i : i+1]
		}
		if digits[0] == 'x' {
			digits, base = digits[1:], 16
		}
		n, _ := strconv.ParseUint(digits, base, 16) // the pattern matched
		return string([]byte{byte(n)})
	})
}
