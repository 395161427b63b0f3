package cli

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/text"

	"workmanager/jobs"
	"workmanager/node/run"
	"workmanager/node/run/input"
)

// runCount is how far a run is. Its methods are told the time.
type runCount struct {
	all                  int // 0: not known yet
	done, failed, before int // before: of the others, how many ended in an earlier process

	running map[int]runProgram // by the number of the input

	began time.Time     // the first program, or the run if none is done here
	ended int           // programs that ended here
	spent time.Duration // by them

	waits string // why nothing goes on
}

type runProgram struct {
	name string
	at   time.Time // it began
}

func (r *runCount) start(in input.Record, now time.Time) {
	if r.began.IsZero() {
		r.began = now
	}
	r.running[in.N] = runProgram{in.Name(), now}
}

func (r *runCount) stop(in input.Record, now time.Time) {
	if p, ok := r.running[in.N]; ok {
		delete(r.running, in.N)
		r.ended++
		r.spent += now.Sub(p.at)
	}
}

func (r *runCount) end(e run.Result) {
	if e.Retracts {
		r.done--
	} else if e.Before {
		r.before++
	}
	if e.Err != nil {
		r.failed++
	} else {
		r.done++
	}
}

// left estimates how long the rest takes, 0 if that is not known. A program that runs counts
// for the part of the usual time that it has had.
func (r *runCount) left(now time.Time) time.Duration {
	open := r.all - r.done - r.failed
	if open <= 0 || r.done+r.failed == r.before || now.Sub(r.began) < time.Second {
		return 0
	}
	usual := max(r.spent/time.Duration(max(r.ended, 1)), 1)
	work, least := float64(r.done+r.failed-r.before), time.Duration(0)
	for _, p := range r.running {
		had := min(now.Sub(p.at), usual)
		work += float64(had) / float64(usual)
		least = max(least, usual-had)
	}
	if open > len(r.running) {
		least = usual
	}
	rest := float64(r.all-r.before) - work
	return max(time.Duration(float64(now.Sub(r.began))*rest/work), least, time.Second)
}

// line is how far the run is, for a log.
func (r *runCount) line(now time.Time) string {
	line := jobs.Commas(int64(r.done))
	if r.all > 0 {
		line += " of " + jobs.Commas(int64(r.all))
	}
	line += fmt.Sprintf(" done, %s failed, %d running", jobs.Commas(int64(r.failed)), len(r.running))
	if left := r.left(now); left > 0 {
		line += ", about " + spaced(left) + " left"
	}
	return line
}

// lines are the same for a terminal of some columns, with the programs that run below.
func (r *runCount) lines(now time.Time, width int) []string {
	width-- // some terminals break a line that is full
	done := jobs.Commas(int64(r.done))
	if r.all > 0 {
		all := jobs.Commas(int64(r.all))
		done = fmt.Sprintf("%*s/%s", len(all), done, all)
	} else {
		done += " done"
	}
	parts := []string{done}
	if r.failed > 0 {
		parts = append(parts, jobs.Commas(int64(r.failed))+" failed")
	}
	parts = append(parts, fmt.Sprintf("%d running", len(r.running)))
	if left := r.left(now); left > 0 {
		parts = append(parts, "about "+spaced(left)+" left")
	}
	line := strings.Join(parts, "  ")
	if bar := min(24, width-len(line)-4); r.all > 0 && bar >= 5 {
		full := min(bar*r.done/r.all, bar) // a list may grow while it is read
		line = "[" + strings.Repeat("#", full) + strings.Repeat("-", bar-full) + "]  " + line
	}
	lines := []string{fit(line, width)}
	if r.waits != "" && len(r.running) == 0 {
		return append(lines, fit("  "+r.waits, width))
	}
	if len(r.running) > 0 {
		lines = append(lines, r.programs(now, width))
	}
	return lines
}

// programs names those that run, the longest first, as many as there is room for.
func (r *runCount) programs(now time.Time, width int) string {
	list := slices.SortedFunc(maps.Values(r.running), func(a, b runProgram) int {
		return cmp.Or(a.at.Compare(b.at), strings.Compare(a.name, b.name))
	})
	line := ""
	for i, p := range list {
		had := fmt.Sprintf("%.1fs", now.Sub(p.at).Seconds())
		if now.Sub(p.at) >= 10*time.Second {
			had = roughly(now.Sub(p.at))
		}
		next, more := line+"  "+had+" "+fit(p.name, min(32, width-14)), ""
		if rest := len(list) - i - 1; rest > 0 {
			more = fmt.Sprintf("  +%d", rest)
		}
		if i > 0 && columns(next+more) > width {
			return fmt.Sprintf("%s  +%d", line, len(list)-i)
		}
		line = next
	}
	return fit(line, width)
}

// runHead describes a run. slots is 0 if no job runs on this machine.
func runHead(label, kind, inputs string, slots int) string {
	name, offered := label, " for "+printable(kind)
	if label == "" {
		name, offered = kind, ""
	}
	if slots == 0 {
		return fmt.Sprintf("run %s: %s, on workers only", printable(name), inputs)
	}
	return fmt.Sprintf("run %s: %s, %s%s", printable(name), inputs, jobs.Plural(slots, "slot"), offered)
}

// spaced is a duration in a sentence: 1m 28s.
func spaced(d time.Duration) string {
	if d < time.Minute {
		if d >= time.Second {
			d = d.Round(time.Second)
		}
		return roughly(d)
	}
	return strings.TrimSpace(strings.NewReplacer("h", "h ", "m", "m ").Replace(roughly(d)))
}

// columns is how wide a terminal shows text without control characters.
func columns(s string) int { return text.StringWidthWithoutEscSequences(s) }

// fit returns text for a place of some columns: its begin and its end, if it is longer.
func fit(s string, width int) string {
	s = printable(s)
	if columns(s) <= width {
		return s
	}
	c := []rune(s)
	from, to := 0, len(c)
	room := width - columns("…")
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
