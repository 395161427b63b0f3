// Package display formats durations, counts and untrusted text for a terminal.
package display

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jedib0t/go-pretty/v6/text"
)

// Number formats f with an SI prefix, as in 12.9M.
func Number(f float64) string {
	if f < 1000 {
		return humanize.FtoaWithDigits(f, 1)
	}
	v, prefix := humanize.ComputeSI(f)
	return humanize.FtoaWithDigits(v, 1) + strings.ToUpper(prefix)
}

// Seconds converts the seconds of a JSON field to a duration.
func Seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// Duration formats d with at most two units, as in 1m30s.
func Duration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 0:
		return "0s"
	case d < 100*time.Millisecond:
		return d.Round(time.Millisecond / 10).String()
	case d < 10*time.Second:
		return d.Round(100 * time.Millisecond).String()
	case d < time.Minute:
		return d.Round(time.Second).String()
	case d < time.Hour:
		return fmt.Sprintf("%dm%02ds", d/time.Minute, d%time.Minute/time.Second)
	case d < 2*day:
		return fmt.Sprintf("%dh%02dm", d/time.Hour, d%time.Hour/time.Minute)
	case d < 2*365*day:
		return fmt.Sprintf("%d days", d/day)
	}
	return fmt.Sprintf("%d years", d/(365*day))
}

// Printable replaces control characters and line breaks with spaces.
func Printable(s string) string {
	return strings.Map(func(r rune) rune {
		if isControl(r) {
			return ' '
		}
		return r
	}, s)
}

// Columns returns the width of s on a terminal.
func Columns(s string) int { return text.StringWidthWithoutEscSequences(s) }

// Fit makes s printable and at most width columns wide, by replacing its middle with "…".
func Fit(s string, width int) string {
	s = Printable(s)
	if Columns(s) <= width {
		return s
	}
	c := []rune(s)
	from, to := 0, len(c)
	room := width - Columns("…")
	for head := true; from < to; head = !head {
		next := c[from]
		if !head {
			next = c[to-1]
		}
		if room -= text.RuneWidth(next); room < 0 {
			break
		}
		if head {
			from++
		} else {
			to--
		}
	}
	return string(c[:from]) + "…" + string(c[to:])
}
