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

// The functions here parse the values of flags and their environment twins. They accept
// a value as a whole or reject it, and suggest the valid form. The
// library's own flags read 010 as 8 and 1,5KB as 15000.
//
// The String of a value gives back what Set takes: the library copies a flag to
// its other names that way, and reads c.Int and the like from it.

// ours returns f with a value of ours.
func ours(f cli.Flag) cli.Flag {
	generic := func(name string, aliases []string, usage, category, text string, hidden bool, v cli.Generic) cli.Flag {
		return &cli.GenericFlag{Name: name, Aliases: aliases, Usage: usage, Category: category, DefaultText: text, Hidden: hidden, Value: v}
	}
	switch f := f.(type) {
	case *cli.IntFlag:
		return generic(f.Name, f.Aliases, f.Usage, f.Category, f.DefaultText, f.Hidden, wholeOf(int64(f.Value)))
	case *cli.Int64Flag:
		return generic(f.Name, f.Aliases, f.Usage, f.Category, f.DefaultText, f.Hidden, wholeOf(f.Value))
	case *cli.Uint64Flag:
		return generic(f.Name, f.Aliases, f.Usage, f.Category, f.DefaultText, f.Hidden, &whole{text: strconv.FormatUint(f.Value, 10), most: math.MaxUint64})
	case *cli.Float64Flag:
		return generic(f.Name, f.Aliases, f.Usage, f.Category, f.DefaultText, f.Hidden, &fraction{f.Value, strings.HasSuffix(f.Name, "-seconds")})
	case *cli.DurationFlag:
		return generic(f.Name, f.Aliases, f.Usage, f.Category, f.DefaultText, f.Hidden, &span{f.Value})
	}
	return f
}

// whole is a whole number.
type whole struct {
	text  string
	below string // the one number below 0 that it may be, "" for none
	most  uint64
}

func wholeOf(n int64) *whole {
	v := &whole{text: strconv.FormatInt(n, 10), most: math.MaxInt64}
	if n < 0 {
		v.below = v.text
	}
	return v
}

func (v *whole) String() string { return v.text }

func (v *whole) Set(s string) error {
	if v.below != "" && strings.TrimSpace(s) == v.below {
		v.text = v.below
		return nil
	}
	n, like, ok := parseWhole(s)
	switch {
	case like != "":
		return fmt.Errorf("invalid integer %q; use %s", s, like)
	case !ok && strings.HasPrefix(strings.TrimSpace(s), "-"):
		return fmt.Errorf("%q is negative", s)
	case !ok:
		return fmt.Errorf("invalid integer %q; examples: 1000, 1M", s)
	case n > v.most:
		return fmt.Errorf("%q is too large", s)
	}
	v.text = strconv.FormatUint(n, 10)
	return nil
}

// count is a number of iterations.
type count struct{ n uint64 }

func (v *count) Set(s string) error {
	n, like, ok := parseWhole(s)
	if like != "" {
		return fmt.Errorf("invalid integer %q; use %s", s, like)
	}
	if !ok || jobs.CheckIterations(n) != nil {
		return fmt.Errorf("%q is not an integer from 1 to %d (2^53)", s, uint64(jobs.MaxIterations))
	}
	v.n = n
	return nil
}

func (v *count) String() string {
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

// fraction is a number such as 0.5.
type fraction struct {
	f       float64
	seconds bool // so a duration will do too
}

func (v *fraction) String() string { return strconv.FormatFloat(v.f, 'g', -1, 64) }

func (v *fraction) Set(s string) error {
	if d, err := parseDuration(s); err == nil && v.seconds {
		v.f = d.Seconds()
		return nil
	}
	text := strings.TrimSpace(s)
	f, err := strconv.ParseFloat(text, 64)
	percent, isPercent := strings.CutSuffix(text, "%")
	if forms := plainForms(percent); len(forms) == 1 {
		percent = forms[0]
	}
	share, perr := strconv.ParseFloat(strings.TrimSpace(percent), 64)
	if isPercent && perr == nil {
		return fmt.Errorf("invalid number %q; use %g", s, share/100)
	}
	if err != nil {
		if like := likeForm(text, func(form string) error { return (&fraction{seconds: v.seconds}).Set(form) }); like != "" {
			return fmt.Errorf("invalid number %q; use %s", s, like)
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

// span is a duration.
type span struct{ d time.Duration }

func (v *span) String() string { return v.d.String() }

func (v *span) Set(s string) error {
	d, err := parseDuration(s)
	if err == nil {
		v.d = d
	}
	return err
}

// every is a flag that may have a duration: --watch, or --watch 5s.
type every struct {
	on       bool
	interval time.Duration
}

// IsBoolFlag makes the value optional for package flag.
func (v *every) IsBoolFlag() bool { return true }

func (v *every) Set(s string) error {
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

func (v *every) String() string {
	switch {
	case v == nil || !v.on:
		return ""
	case v.interval > 0:
		return v.interval.String()
	}
	return "true"
}

// choice is one of some words.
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
	// localNumber is a number with its digits grouped or a comma before its fraction,
	// as people and spreadsheets write it, and its unit.
	localNumber = regexp.MustCompile(`^([0-9]+(?:[,. '’\x{A0}\x{2009}\x{202F}][0-9]+)+)(\s*[A-Za-zµ%]*)$`)
	grouped     = regexp.MustCompile(`^[0-9]{1,3}(?:[,. '’\x{A0}\x{2009}\x{202F}][0-9]{2,3})*[,. '’\x{A0}\x{2009}\x{202F}][0-9]{3}$`) // in India 10,00,000 too
	notDigits   = regexp.MustCompile(`[^0-9]`)
)

// leadingNumber returns the number that s begins with, exactly, and what follows it.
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

// plainForms returns how we write what s may mean, if it is a local number: 1.234,5 is
// 1234.5, and 1,234 is 1234 to some and 1.234 to others.
func plainForms(s string) []string {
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

// likeForm returns which plain forms of s, other than itself, are taken; "" if none is.
func likeForm(s string, take func(string) error) string {
	return strings.Join(slices.DeleteFunc(plainForms(s), func(form string) bool { return form == s || take(form) != nil }), " or ")
}

// parseWhole reads a whole number as people and this program write it: 1000000,
// 1_000_000, 1M, 1.5M, 5e6. Where it is none, like is what may be meant, or "".
func parseWhole(s string) (n uint64, like string, ok bool) {
	text := strings.TrimSpace(s)
	refused := func() (uint64, string, bool) {
		return 0, likeForm(text, func(form string) error {
			if _, _, ok := parseWhole(form); !ok {
				return strconv.ErrSyntax
			}
			return nil
		}), false
	}
	if grouped.MatchString(text) { // 1.000 is 1000 to some and 1 to others
		return refused()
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
		return refused()
	}
	if !r.Num().IsUint64() {
		return math.MaxUint64, "", true
	}
	return r.Num().Uint64(), "", true
}

// parseSize reads a number of bytes: 1000000, 1.5MB, 64MiB, 64 MiB, 1G.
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
		whole := new(big.Int).Quo(n.Num(), n.Denom()) // 1.3MiB has a part of a byte
		if whole.IsInt64() {
			return whole.Int64(), nil
		}
		return 0, fmt.Errorf("%q is too large", s)
	}
	if like := likeForm(text, func(form string) error { _, err := parseSize(form); return err }); like != "" {
		return 0, fmt.Errorf("invalid size %q; use %s", s, like)
	}
	return 0, fmt.Errorf("invalid size %q; examples: 1000000, 64MiB", s)
}

var inDays = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?)([dw])(.*)$`)

// parseDuration reads a duration: 500ms, 10 s, 1.5h, 1h30m, and what
// time.ParseDuration does not know, 30d and 2w. 0 needs no unit.
func parseDuration(s string) (time.Duration, error) {
	text := strings.Join(strings.Fields(s), "")
	var days time.Duration
	for m := inDays.FindStringSubmatch(text); m != nil; m = inDays.FindStringSubmatch(text) {
		n, _ := strconv.ParseFloat(m[1], 64) // they are digits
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
		if like := likeForm(text, func(form string) error { _, err := parseDuration(form); return err }); like != "" {
			return 0, fmt.Errorf("invalid duration %q; use %s", s, like)
		}
		if forms := plainForms(text); forms != nil {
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

// fileNames are the values of a flag that may be given more than once; the library's own list
// would split them at commas.
type fileNames struct{ list []string }

// Set adds one.
func (v *fileNames) Set(s string) error {
	v.list = append(v.list, s)
	return nil
}

// String returns them for people.
func (v *fileNames) String() string { return strings.Join(v.list, " ") }
