package progress

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/node/cli/internal/screen"
	"workmanager/node/internal/display"
	"workmanager/node/runner"
	"workmanager/node/runner/input"
)

// runProgress counts the jobs of a run and estimates the remaining time.
type runProgress struct {
	all          int // total number of jobs; 0 if not known yet
	done, failed int
	endedEarlier int // jobs among done and failed that ended in an earlier process

	running map[int]runningJob // by input number

	began    time.Time     // start of the first local program, or of the run with --elsewhere
	attempts int           // local attempts that have ended
	spent    time.Duration // total duration of those attempts

	waitReason string // why no job is running
}

type runningJob struct {
	name  string
	began time.Time
}

func (r *runProgress) start(in input.Record, now time.Time) {
	if r.began.IsZero() {
		r.began = now
	}
	r.running[in.N] = runningJob{in.Name(), now}
}

func (r *runProgress) stop(in input.Record, now time.Time) {
	if p, ok := r.running[in.N]; ok {
		delete(r.running, in.N)
		r.attempts++
		r.spent += now.Sub(p.began)
	}
}

func (r *runProgress) end(e runner.Result) {
	if e.Retracts { // the job was counted as done, but its output was then lost
		r.done--
	} else if e.Before {
		r.endedEarlier++
	}
	if e.Err != nil {
		r.failed++
	} else {
		r.done++
	}
}

// remaining estimates the time until the run ends, or returns 0 if unknown. A running
// job counts as partly done, by its elapsed share of the mean duration.
func (r *runProgress) remaining(now time.Time) time.Duration {
	open := r.all - r.done - r.failed
	if open <= 0 || r.done+r.failed == r.endedEarlier || now.Sub(r.began) < time.Second {
		return 0
	}
	mean := max(r.spent/time.Duration(max(r.attempts, 1)), 1)
	// work is the number of jobs that ended in this process, plus fractions of the running ones. atLeast is a lower
	// bound of the estimate.
	work, atLeast := float64(r.done+r.failed-r.endedEarlier), time.Duration(0)
	for _, p := range r.running {
		elapsed := min(now.Sub(p.began), mean)
		work += float64(elapsed) / float64(mean)
		atLeast = max(atLeast, mean-elapsed)
	}
	if open > len(r.running) {
		atLeast = mean
	}
	rest := float64(r.all-r.endedEarlier) - work
	return max(time.Duration(float64(now.Sub(r.began))*rest/work), atLeast, time.Second)
}

func (r *runProgress) logLine(now time.Time) string {
	line := jobs.Commas(int64(r.done))
	if r.all > 0 {
		line += " of " + jobs.Commas(int64(r.all))
	}
	line += fmt.Sprintf(" done, %s failed, %d running", jobs.Commas(int64(r.failed)), len(r.running))
	if left := r.remaining(now); left > 0 {
		line += ", about " + proseDuration(left) + " left"
	}
	return line
}

// bar returns the progress bar for a terminal, with the running jobs on a second line.
func (r *runProgress) bar(now time.Time, width int) []string {
	width-- // some terminals wrap a full line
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
	if left := r.remaining(now); left > 0 {
		parts = append(parts, "about "+proseDuration(left)+" left")
	}
	lines := []string{display.Fit(screen.WithBar(strings.Join(parts, "  "), float64(r.done), float64(r.all), width), width)}
	if r.waitReason != "" && len(r.running) == 0 {
		return append(lines, display.Fit("  "+r.waitReason, width))
	}
	if len(r.running) > 0 {
		lines = append(lines, r.runningLine(now, width))
	}
	return lines
}

// runningLine lists as many running jobs as fit, oldest first.
func (r *runProgress) runningLine(now time.Time, width int) string {
	list := slices.SortedFunc(maps.Values(r.running), func(a, b runningJob) int {
		return cmp.Or(a.began.Compare(b.began), strings.Compare(a.name, b.name))
	})
	line := ""
	for i, p := range list {
		elapsed := fmt.Sprintf("%.1fs", now.Sub(p.began).Seconds())
		if now.Sub(p.began) >= 10*time.Second {
			elapsed = display.Duration(now.Sub(p.began))
		}
		next, more := line+"  "+elapsed+" "+display.Fit(p.name, min(32, width-14)), ""
		if rest := len(list) - i - 1; rest > 0 {
			more = fmt.Sprintf("  +%d", rest)
		}
		if i > 0 && display.Columns(next+more) > width {
			return fmt.Sprintf("%s  +%d", line, len(list)-i)
		}
		line = next
	}
	return display.Fit(line, width)
}

// formatHeader describes a run by the user's label, if any, and by kind. slots is how many jobs run at once on
// this machine, and may be 0.
func formatHeader(label, kind, inputs string, slots int) string {
	name, kindSuffix := label, " for "+display.Printable(kind)
	if label == "" {
		name, kindSuffix = kind, ""
	}
	if slots == 0 {
		return fmt.Sprintf("run %s: %s, on workers only", display.Printable(name), inputs)
	}
	return fmt.Sprintf("run %s: %s, %s%s", display.Printable(name), inputs, jobs.Plural(slots, "slot"), kindSuffix)
}

// proseDuration formats d for use in a sentence, as in 1m 28s.
func proseDuration(d time.Duration) string {
	if d < time.Minute {
		if d >= time.Second {
			d = d.Round(time.Second)
		}
		return display.Duration(d)
	}
	return strings.TrimSpace(strings.NewReplacer("h", "h ", "m", "m ").Replace(display.Duration(d)))
}
