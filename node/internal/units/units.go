// Package units parses the numbers, sizes and durations that users type. A decimal comma, as in 1,5KB, is
// rejected. A point is a decimal point, but a bare 1.000 is rejected as an integer or
// size.
package units

import (
	"fmt"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"workmanager/jobs/lib/lazyregexp"
	"workmanager/web/api/timetext"
)

var (
	plainNumber = lazyregexp.New(`^[0-9]+(?:_[0-9]+)*(?:\.[0-9]+)?(?:[eE]\+?[0-9]{1,2})?`)
	// localizedNumber matches a number with digit grouping or a decimal comma, and its unit.
	localizedNumber = lazyregexp.New(`^([0-9]+(?:[,. '’\x{A0}\x{2009}\x{202F}][0-9]+)+)(\s*[A-Za-zµ%]*)$`)
	groupedNumber   = lazyregexp.New(`^[0-9]{1,3}(?:[,. '’\x{A0}\x{2009}\x{202F}][0-9]{2,3})*[,. '’\x{A0}\x{2009}\x{202F}][0-9]{3}$`) // includes Indian grouping: 10,00,000
	notDigits       = lazyregexp.New(`[^0-9]`)
)

// leadingNumber returns the exact value of the number at the start of s, and the rest of s.
func leadingNumber(s string) (n *big.Rat, rest string, ok bool) {
	text := plainNumber.FindString(s)
	if text == "" {
		return nil, s, false
	}
	n, ok = new(big.Rat).SetString(strings.ReplaceAll(text, "_", ""))
	return n, strings.TrimSpace(s[len(text):]), ok
}

// power returns base^exp.
func power(base, exp int64) *big.Rat {
	return new(big.Rat).SetInt(new(big.Int).Exp(big.NewInt(base), big.NewInt(exp), nil))
}

// canonicalForms returns the possible meanings of a localized number in our syntax: 1.234,5 is
// 1234.5, and 1,234 is either 1234 or 1.234.
func canonicalForms(s string) []string {
	m := localizedNumber.FindStringSubmatch(s)
	if m == nil {
		return nil
	}

	whole, fraction, unit := m[1], "", m[2]
	if i := strings.LastIndexAny(whole, ",."); i >= 0 && strings.Count(whole, whole[i:i+1]) == 1 {
		whole, fraction = whole[:i], whole[i+1:]
	}

	plain := notDigits.ReplaceAllString(whole, "")
	switch {
	case plain != whole && !groupedNumber.MatchString(whole) || notDigits.MatchString(fraction):
		return nil
	case fraction == "":
		return []string{plain + unit}
	case plain == whole && len(fraction) == 3 && len(whole) <= 3 && whole != "0":
		return []string{whole + fraction + unit, whole + "." + fraction + unit}
	}
	return []string{plain + "." + fraction + unit}
}

// suggestForms joins the canonical forms of s that differ from s and that parse accepts.
func suggestForms(s string, parse func(string) error) string {
	return strings.Join(slices.DeleteFunc(canonicalForms(s), func(form string) bool { return form == s || parse(form) != nil }), " or ")
}

// ParseInt parses a non-negative integer such as 1000000, 1_000_000, 1M, 1.5M or 5e6. If s is
// invalid, suggestion may hold a valid spelling.
func ParseInt(s string) (n uint64, suggestion string, ok bool) {
	text := strings.TrimSpace(s)
	reject := func() (uint64, string, bool) {
		return 0, suggestForms(text, func(form string) error {
			if _, _, ok := ParseInt(form); !ok {
				return strconv.ErrSyntax
			}
			return nil
		}), false
	}

	if groupedNumber.MatchString(text) { // 1.000 is 1000 or 1, depending on the locale
		return reject()
	}
	if n, err := strconv.ParseUint(text, 0, 64); err == nil && len(text) > 2 && strings.ContainsRune("xXoObB", rune(text[1])) {
		return n, "", true
	}

	r, unit, ok := leadingNumber(text)
	if ok && unit != "" {
		i := strings.Index("KMGT", strings.ToUpper(unit))
		if ok = i >= 0 && len(unit) == 1; ok {
			r.Mul(r, power(1000, int64(i)+1))
		}
	}
	if !ok || !r.IsInt() {
		return reject()
	}
	if !r.Num().IsUint64() {
		return math.MaxUint64, "", true
	}
	return r.Num().Uint64(), "", true
}

// ParseSize parses a number of bytes such as 1000000, 1.5MB, 64MiB, 64 MiB or 1G.
func ParseSize(s string) (int64, error) {
	text := strings.TrimSpace(s)
	if n, _, ok := ParseInt(text); ok && n <= math.MaxInt64 {
		return int64(n), nil
	}

	// Package humanize drops commas, so it would read 1,5GB as 15 GB. It also truncates a bare 1.000 to 1.
	n, err := humanize.ParseBigBytes(text)
	_, unit, isNumber := leadingNumber(text)
	switch {
	case err == nil && !n.IsInt64():
		return 0, fmt.Errorf("%q is too large", s)
	case err != nil || !isNumber || unit == "" || strings.Contains(text, ","):
		return 0, fmt.Errorf("invalid size %q; examples: 1000000, 1.5GB, 64MiB", s)
	}
	return n.Int64(), nil
}

// maxDuration is about half of what a time.Duration holds, as timetext.ParseDuration requires.
const maxDuration = 140 * 365 * 24 * time.Hour

// ParseDuration parses a non-negative duration as the API does, but allows spaces and requires a unit.
func ParseDuration(s string) (time.Duration, error) {
	text := strings.Join(strings.Fields(s), "")
	_, err := strconv.ParseFloat(text, 64)
	isBare := err == nil && text != "0"

	d, ok := timetext.ParseDuration(text, maxDuration)
	switch {
	case isBare && text == plainNumber.FindString(text):
		return 0, fmt.Errorf("%q has no unit; use %ss, %[2]sm, %[2]sh or %[2]sd", s, text)
	case isBare || !ok:
		return 0, fmt.Errorf("invalid duration %q; examples: 500ms, 10m, 30d", s)
	case d < 0:
		return 0, fmt.Errorf("%q is negative", s)
	case d > maxDuration:
		return 0, fmt.Errorf("%q is too long", s)
	}
	return d, nil
}

// ParseFloat parses a non-negative number such as 0.5.
func ParseFloat(s string) (float64, error) { return parseFloat(s, false) }

// ParseSeconds parses a non-negative number of seconds, or a duration such as 5m.
func ParseSeconds(s string) (float64, error) { return parseFloat(s, true) }

func parseFloat(s string, isSeconds bool) (float64, error) {
	if d, err := ParseDuration(s); err == nil && isSeconds {
		return d.Seconds(), nil
	}

	text := strings.TrimSpace(s)
	f, err := strconv.ParseFloat(text, 64)

	percent, isPercent := strings.CutSuffix(text, "%")
	if forms := canonicalForms(percent); len(forms) == 1 {
		percent = forms[0]
	}
	share, perr := strconv.ParseFloat(strings.TrimSpace(percent), 64)
	if isPercent && perr == nil {
		return 0, fmt.Errorf("invalid number %q; use %g", s, share/100)
	}
	if err != nil {
		if suggestion := suggestForms(text, func(form string) error { _, err := parseFloat(form, isSeconds); return err }); suggestion != "" {
			return 0, fmt.Errorf("invalid number %q; use %s", s, suggestion)
		}
	}
	switch {
	case (err != nil || math.IsNaN(f) || math.IsInf(f, 0)) && isSeconds:
		return 0, fmt.Errorf("invalid number of seconds %q; examples: 300, 5m", s)
	case err != nil || math.IsNaN(f) || math.IsInf(f, 0):
		return 0, fmt.Errorf("invalid number %q; example: 0.5", s)
	case f < 0:
		return 0, fmt.Errorf("%q is negative", s)
	}
	return f, nil
}
