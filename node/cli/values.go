package cli

import (
	"fmt"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
)

// This file parses the values of flags and environment variables. The parsers of urfave/cli
// read 010 as 8 and 1,5KB as 15000; these reject ambiguous input and suggest a valid form.
//
// Set must accept the result of String, because urfave/cli uses String to copy a flag to its
// aliases and to implement c.Int and similar getters.

// withStrictValue replaces the parser of a numeric or duration flag with ours.
func withStrictValue(f cli.Flag) cli.Flag {
	generic := func(name string, aliases []string, usage, category, text string, hidden bool, v cli.Generic) cli.Flag {
		return &cli.GenericFlag{Name: name, Aliases: aliases, Usage: usage, Category: category, DefaultText: text, Hidden: hidden, Value: v}
	}
	switch f := f.(type) {
	case *cli.IntFlag:
		return generic(f.Name, f.Aliases, f.Usage, f.Category, f.DefaultText, f.Hidden, newIntValue(int64(f.Value)))
	case *cli.Int64Flag:
		return generic(f.Name, f.Aliases, f.Usage, f.Category, f.DefaultText, f.Hidden, newIntValue(f.Value))
	case *cli.Uint64Flag:
		return generic(f.Name, f.Aliases, f.Usage, f.Category, f.DefaultText, f.Hidden, &intValue{text: strconv.FormatUint(f.Value, 10), max: math.MaxUint64})
	case *cli.Float64Flag:
		return generic(f.Name, f.Aliases, f.Usage, f.Category, f.DefaultText, f.Hidden, &floatValue{f.Value, strings.HasSuffix(f.Name, "-seconds")})
	case *cli.DurationFlag:
		return generic(f.Name, f.Aliases, f.Usage, f.Category, f.DefaultText, f.Hidden, &durationValue{f.Value})
	}
	return f
}

// intValue is a non-negative integer.
type intValue struct {
	text     string
	negative string // the flag's default if negative, which is also accepted
	max      uint64
}

func newIntValue(n int64) *intValue {
	v := &intValue{text: strconv.FormatInt(n, 10), max: math.MaxInt64}
	if n < 0 {
		v.negative = v.text
	}
	return v
}

func (v *intValue) String() string { return v.text }

func (v *intValue) Set(s string) error {
	if v.negative != "" && strings.TrimSpace(s) == v.negative {
		v.text = v.negative
		return nil
	}
	n, suggestion, ok := parseInt(s)
	switch {
	case suggestion != "":
		return fmt.Errorf("invalid integer %q; use %s", s, suggestion)
	case !ok && strings.HasPrefix(strings.TrimSpace(s), "-"):
		return fmt.Errorf("%q is negative", s)
	case !ok:
		return fmt.Errorf("invalid integer %q; examples: 1000, 1M", s)
	case n > v.max:
		return fmt.Errorf("%q is too large", s)
	}
	v.text = strconv.FormatUint(n, 10)
	return nil
}

// iterationsValue is the number of iterations of a hash job.
type iterationsValue struct{ n uint64 }

func (v *iterationsValue) Set(s string) error {
	n, suggestion, ok := parseInt(s)
	if suggestion != "" {
		return fmt.Errorf("invalid integer %q; use %s", s, suggestion)
	}
	if !ok || jobs.CheckIterations(n) != nil {
		return fmt.Errorf("%q is not an integer from 1 to %d (2^53)", s, uint64(jobs.MaxIterations))
	}
	v.n = n
	return nil
}

func (v *iterationsValue) String() string {
	if v.n == 0 {
		return ""
	}
	return strconv.FormatUint(v.n, 10)
}

// size is a number of bytes, such as 67108864 or 64MiB.
type size struct{ n int64 }

func (v *size) Set(s string) error {
	n, err := parseSize(s)
	if err == nil {
		v.n = n
	}
	return err
}

func (v *size) String() string {
	if v.n > 0 {
		b := strings.ReplaceAll(strings.ReplaceAll(humanize.IBytes(uint64(v.n)), ".0 ", ""), " ", "")
		if n, err := parseSize(b); err == nil && n == v.n {
			return b
		}
	}
	return strconv.FormatInt(v.n, 10)
}

// floatValue is a non-negative number such as 0.5.
type floatValue struct {
	f       float64
	seconds bool // also accept a duration, converted to seconds
}

func (v *floatValue) String() string { return strconv.FormatFloat(v.f, 'g', -1, 64) }

func (v *floatValue) Set(s string) error {
	if d, err := parseDuration(s); err == nil && v.seconds {
		v.f = d.Seconds()
		return nil
	}
	text := strings.TrimSpace(s)
	f, err := strconv.ParseFloat(text, 64)
	percent, isPercent := strings.CutSuffix(text, "%")
	if forms := canonicalForms(percent); len(forms) == 1 {
		percent = forms[0]
	}
	share, perr := strconv.ParseFloat(strings.TrimSpace(percent), 64)
	if isPercent && perr == nil {
		return fmt.Errorf("invalid number %q; use %g", s, share/100)
	}
	if err != nil {
		if suggestion := suggestForms(text, func(form string) error { return (&floatValue{seconds: v.seconds}).Set(form) }); suggestion != "" {
			return fmt.Errorf("invalid number %q; use %s", s, suggestion)
		}
	}
	switch {
	case (err != nil || math.IsNaN(f) || math.IsInf(f, 0)) && v.seconds:
		return fmt.Errorf("invalid number of seconds %q; examples: 300, 5m", s)
	case err != nil || math.IsNaN(f) || math.IsInf(f, 0):
		return fmt.Errorf("invalid number %q; example: 0.5", s)
	case f < 0:
		return fmt.Errorf("%q is negative", s)
	}
	v.f = f
	return nil
}

// durationValue is a non-negative duration.
type durationValue struct{ d time.Duration }

func (v *durationValue) String() string { return v.d.String() }

func (v *durationValue) Set(s string) error {
	d, err := parseDuration(s)
	if err == nil {
		v.d = d
	}
	return err
}

// optionalInterval is a switch with an optional duration: --watch or --watch 5s.
type optionalInterval struct {
	on       bool
	interval time.Duration
}

// IsBoolFlag makes the value optional for package flag.
func (v *optionalInterval) IsBoolFlag() bool { return true }

func (v *optionalInterval) Set(s string) error {
	if on, err := strconv.ParseBool(s); err == nil {
		v.on = on
		return nil
	}
	d, err := parseDuration(s)
	if err != nil || d <= 0 {
		return fmt.Errorf("invalid interval %q; example: 2s", s)
	}
	v.on, v.interval = true, d
	return nil
}

func (v *optionalInterval) String() string {
	switch {
	case v == nil || !v.on:
		return ""
	case v.interval > 0:
		return v.interval.String()
	}
	return "true"
}

// choice is one word from a fixed list, in any letter case.
type choice struct {
	value string
	of    []string
}

func (v *choice) Set(s string) error {
	word := strings.ToLower(strings.TrimSpace(s))
	if !slices.Contains(v.of, word) {
		return fmt.Errorf("invalid value %q; want one of %s", s, strings.Join(v.of, ", "))
	}
	v.value = word
	return nil
}

func (v *choice) String() string { return v.value }

var (
	plainNumber = regexp.MustCompile(`^[0-9]+(?:_[0-9]+)*(?:\.[0-9]+)?(?:[eE]\+?[0-9]{1,2})?`)
	// localNumber matches a number with digit grouping or a decimal comma, and its unit.
	localNumber = regexp.MustCompile(`^([0-9]+(?:[,. '’\x{A0}\x{2009}\x{202F}][0-9]+)+)(\s*[A-Za-zµ%]*)$`)
	grouped     = regexp.MustCompile(`^[0-9]{1,3}(?:[,. '’\x{A0}\x{2009}\x{202F}][0-9]{2,3})*[,. '’\x{A0}\x{2009}\x{202F}][0-9]{3}$`) // includes Indian grouping: 10,00,000
	notDigits   = regexp.MustCompile(`[^0-9]`)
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
	m := localNumber.FindStringSubmatch(s)
	if m == nil {
		return nil
	}
	whole, fraction, unit := m[1], "", m[2]
	if i := strings.LastIndexAny(whole, ",."); i >= 0 && strings.Count(whole, whole[i:i+1]) == 1 {
		whole, fraction = whole[:i], whole[i+1:]
	}
	plain := notDigits.ReplaceAllString(whole, "")
	switch {
	case plain != whole && !grouped.MatchString(whole) || notDigits.MatchString(fraction):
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

// parseInt parses a non-negative integer such as 1000000, 1_000_000, 1M, 1.5M or 5e6. If s is
// invalid, suggestion may hold a valid spelling.
func parseInt(s string) (n uint64, suggestion string, ok bool) {
	text := strings.TrimSpace(s)
	reject := func() (uint64, string, bool) {
		return 0, suggestForms(text, func(form string) error {
			if _, _, ok := parseInt(form); !ok {
				return strconv.ErrSyntax
			}
			return nil
		}), false
	}
	if grouped.MatchString(text) { // 1.000 is 1000 or 1, depending on the locale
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

// parseSize parses a number of bytes such as 1000000, 1.5MB, 64MiB, 64 MiB or 1G.
func parseSize(s string) (int64, error) {
	text := strings.TrimSpace(s)
	n, unit, ok := leadingNumber(text)
	if ok && unit == "" {
		ok = n.IsInt() && !grouped.MatchString(text) // 1.000
	} else if ok {
		letters := strings.TrimSuffix(strings.ToUpper(unit), "B")
		base := int64(1000)
		if binary, is := strings.CutSuffix(letters, "I"); is {
			letters, base = binary, 1024
		}
		i := strings.Index("KMGTPE", letters)
		switch {
		case letters == "" && base == 1000: // 5B
		case len(letters) == 1 && i >= 0:
			n.Mul(n, power(base, int64(i)+1))
		default:
			ok = false
		}
	}
	if ok {
		whole := new(big.Int).Quo(n.Num(), n.Denom()) // round down: 1.3MiB is not a whole number of bytes
		if whole.IsInt64() {
			return whole.Int64(), nil
		}
		return 0, fmt.Errorf("%q is too large", s)
	}
	if suggestion := suggestForms(text, func(form string) error { _, err := parseSize(form); return err }); suggestion != "" {
		return 0, fmt.Errorf("invalid size %q; use %s", s, suggestion)
	}
	return 0, fmt.Errorf("invalid size %q; examples: 1000000, 64MiB", s)
}

var dayPrefix = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?)([dw])(.*)$`)

// parseDuration is like time.ParseDuration, but also accepts spaces, days (30d) and weeks (2w).
func parseDuration(s string) (time.Duration, error) {
	text := strings.Join(strings.Fields(s), "")
	var days time.Duration
	for m := dayPrefix.FindStringSubmatch(text); m != nil; m = dayPrefix.FindStringSubmatch(text) {
		n, _ := strconv.ParseFloat(m[1], 64) // the pattern guarantees a number
		if m[2] == "w" {
			n *= 7
		}
		if days += time.Duration(n * 24 * float64(time.Hour)); n > 100*365 || days < 0 {
			return 0, fmt.Errorf("%q is too long", s)
		}
		if text = m[3]; text == "" {
			return days, nil
		}
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		if suggestion := suggestForms(text, func(form string) error { _, err := parseDuration(form); return err }); suggestion != "" {
			return 0, fmt.Errorf("invalid duration %q; use %s", s, suggestion)
		}
		if forms := canonicalForms(text); forms != nil {
			text = forms[0]
		}
		if _, rest, ok := leadingNumber(text); ok && rest == "" {
			return 0, fmt.Errorf("%q has no unit; use %ss, %sm, %sh or %sd", s, text, text, text, text)
		}
	}
	switch {
	case err != nil:
		return 0, fmt.Errorf("invalid duration %q; examples: 500ms, 10m, 30d", s)
	case d < 0:
		return 0, fmt.Errorf("%q is negative", s)
	case d > math.MaxInt64-days:
		return 0, fmt.Errorf("%q is too long", s)
	}
	return days + d, nil
}

// fileNames collects the values of a repeated flag. StringSliceFlag would split them at commas.
type fileNames struct{ list []string }

func (v *fileNames) Set(s string) error {
	v.list = append(v.list, s)
	return nil
}

func (v *fileNames) String() string { return strings.Join(v.list, " ") }
