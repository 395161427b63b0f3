package term

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"workmanager/jobs"
	"workmanager/node/internal/units"
	"workmanager/web/client/workloop"
)

// This file has the value types of flags and environment variables. They replace the parsers of
// urfave/cli, which read 010 as 8 and 1,5KB as 15000.
//
// Set must accept the result of String, because urfave/cli uses String to copy a flag to its
// aliases and to implement c.Int and similar getters.

// WithStrictValue replaces the parser of a numeric or duration flag with ours.
func WithStrictValue(f cli.Flag) cli.Flag {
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
	negative string // the flag's default, if that is negative; it is the only negative value that Set accepts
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
	n, suggestion, ok := units.ParseInt(s)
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

// IterationsValue is the number of iterations of a hash job.
type IterationsValue struct{ N uint64 }

func (v *IterationsValue) Set(s string) error {
	n, suggestion, ok := units.ParseInt(s)
	if suggestion != "" {
		return fmt.Errorf("invalid integer %q; use %s", s, suggestion)
	}
	if !ok || jobs.CheckIterations(n) != nil {
		return fmt.Errorf("%q is not an integer from 1 to %d (2^53)", s, uint64(jobs.MaxIterations))
	}
	v.N = n
	return nil
}

func (v *IterationsValue) String() string {
	if v.N == 0 {
		return ""
	}
	return strconv.FormatUint(v.N, 10)
}

// Size is a number of bytes, such as 67108864 or 64MiB.
type Size struct{ Bytes int64 }

func (v *Size) Set(s string) error {
	n, err := units.ParseSize(s)
	if err == nil {
		v.Bytes = n
	}
	return err
}

func (v *Size) String() string {
	if v.Bytes > 0 {
		b := strings.ReplaceAll(strings.ReplaceAll(humanize.IBytes(uint64(v.Bytes)), ".0 ", ""), " ", "")
		if n, err := units.ParseSize(b); err == nil && n == v.Bytes {
			return b
		}
	}
	return strconv.FormatInt(v.Bytes, 10)
}

// floatValue is a non-negative number such as 0.5.
type floatValue struct {
	f       float64
	seconds bool // also accept a duration, converted to seconds
}

func (v *floatValue) String() string { return strconv.FormatFloat(v.f, 'g', -1, 64) }

func (v *floatValue) Set(s string) error {
	parse := units.ParseFloat
	if v.seconds {
		parse = units.ParseSeconds
	}
	f, err := parse(s)
	if err == nil {
		v.f = f
	}
	return err
}

// durationValue is a non-negative duration.
type durationValue struct{ d time.Duration }

func (v *durationValue) String() string { return v.d.String() }

func (v *durationValue) Set(s string) error {
	d, err := units.ParseDuration(s)
	if err == nil {
		v.d = d
	}
	return err
}

// OptionalInterval is a switch with an optional duration: --watch or --watch 5s.
type OptionalInterval struct {
	On       bool
	Interval time.Duration
}

// IsBoolFlag makes the value optional for package flag.
func (v *OptionalInterval) IsBoolFlag() bool { return true }

func (v *OptionalInterval) Set(s string) error {
	if on, err := strconv.ParseBool(s); err == nil {
		v.On = on
		return nil
	}
	d, err := units.ParseDuration(s)
	if err != nil || d <= 0 {
		return fmt.Errorf("invalid interval %q; example: 2s", s)
	}
	v.On, v.Interval = true, d
	return nil
}

func (v *OptionalInterval) String() string {
	switch {
	case v == nil || !v.On:
		return ""
	case v.Interval > 0:
		return v.Interval.String()
	}
	return "true"
}

// Choice is one word from a fixed list, in any letter case.
type Choice struct {
	Value string
	Of    []string
}

func (v *Choice) Set(s string) error {
	word := strings.ToLower(strings.TrimSpace(s))
	if !slices.Contains(v.Of, word) {
		return fmt.Errorf("invalid value %q; want one of %s", s, strings.Join(v.Of, ", "))
	}
	v.Value = word
	return nil
}

func (v *Choice) String() string { return v.Value }

// FileNames collects the values of a repeated flag. StringSliceFlag would split them at commas.
type FileNames struct{ List []string }

func (v *FileNames) Set(s string) error {
	v.List = append(v.List, s)
	return nil
}

func (v *FileNames) String() string { return strings.Join(v.List, " ") }

// Unquote removes surrounding white space and one pair of quotes.
func Unquote(s string) string { return workloop.Unquote(s) }
