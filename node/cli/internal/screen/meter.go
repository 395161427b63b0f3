package screen

import (
	"fmt"
	"io"
	"sync"
	"time"

	"workmanager/node/internal/display"
)

// maxBars is the largest number of items that get a bar each. More items share one bar.
const maxBars = 8

// Meter shows the progress of a known number of items, such as uploads or hash jobs.
// A Meter is safe for concurrent use.
type Meter struct {
	console *Console
	noun    string // what the items are, in the plural
	count   int
	began   time.Time

	mu     sync.Mutex // guards the rest, and the fields of the items
	items  []*Item
	isWait bool // see SetWaiting
}

// Item is the progress of one file, job or computation.
type Item struct {
	m           *Meter
	label, note string
	done, total uint64
	isFinished  bool
}

// StartMeter starts showing count items. Until Stop, write only through Stdout and Println.
func StartMeter(cfg Config, noun string, count int) *Meter {
	m := &Meter{console: NewConsole(cfg), noun: noun, count: count, began: time.Now()}
	m.console.Start(func(now time.Time, isLineDue bool) {
		if isLineDue {
			m.Println(m.logLine(now))
		} else if m.console.HasBar() {
			m.console.Print(nil, m.bars(now, Width(cfg.Stderr)))
		}
	})
	return m
}

// Stop erases the bars.
func (m *Meter) Stop() { m.console.Stop() }

// Stdout returns a writer to Config.Stdout that does not collide with the bars.
func (m *Meter) Stdout() io.Writer { return m.console.SafeStdout() }

func (m *Meter) Println(line string) { m.console.Print([]string{line}, nil) }

// SetWaiting marks the items as jobs that run elsewhere. The meter then estimates no time, because the jobs did not start
// with it.
func (m *Meter) SetWaiting() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isWait = true
}

// Add adds an item. total is 0 if not known yet.
func (m *Meter) Add(label string, total uint64) *Item {
	item := &Item{m: m, label: label, total: total}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.items = append(m.items, item)
	return item
}

// HasBar reports whether the item is drawn as a bar of its own.
func (t *Item) HasBar() bool { return t.m.console.HasBar() && t.m.count <= maxBars }

// Set sets the amount of finished work and the note shown after the label.
func (t *Item) Set(done uint64, note string) {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	t.done, t.note = done, note
}

func (t *Item) SetTotal(total uint64) {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	t.total = total
}

// SetIterations is Set for a local hash computation. The note shows the rate and the ETA.
func (t *Item) SetIterations(done uint64) {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	spent := time.Since(t.m.began)
	t.done, t.note = done, display.Number(float64(done))+"/"+display.Number(float64(t.total))
	if spent > time.Second {
		t.note += "  " + display.Number(float64(done)/spent.Seconds()) + " it/s" + eta("  ", spent, ratio(float64(done), float64(t.total)))
	}
}

// Finish marks the item as ended, successfully or not.
func (t *Item) Finish() {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	t.isFinished, t.done = true, t.total
}

// totals returns the number of finished items and the finished fraction of the work, or else of the items.
func (m *Meter) totals() (finished int, fraction float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var done, total float64
	for _, t := range m.items {
		if t.isFinished {
			finished++
		}
		done, total = done+float64(t.done), total+float64(t.total)
	}
	isWorkUnknown := m.count > maxBars || len(m.items) < m.count || total == 0 // a program job has no total
	if isWorkUnknown {
		done, total = float64(finished), float64(m.count)
	}
	return finished, ratio(done, total)
}

// totalETA is eta for all items together.
func (m *Meter) totalETA(sep string, now time.Time, fraction float64) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.isWait {
		return ""
	}
	return eta(sep, now.Sub(m.began), fraction)
}

func (m *Meter) logLine(now time.Time) string {
	finished, fraction := m.totals()
	percent := int(100 * fraction)
	if finished < m.count { // a file may be sent, but not yet accepted
		percent = min(percent, 99)
	}
	return fmt.Sprintf("workmanager: %d of %d %s done, %d%%%s", finished, m.count, m.noun, percent, m.totalETA(", ", now, fraction))
}

// bars returns the lines for a terminal of the given width.
func (m *Meter) bars(now time.Time, width int) (lines []string) {
	width-- // some terminals wrap a full line
	add := func(fraction float64, text string) {
		bar := WithBar(fmt.Sprintf("%3d%%  ", int(100*fraction)), fraction, 1, width/3)
		lines = append(lines, bar+display.Fit(text, width-len(bar)))
	}
	if m.count > maxBars {
		finished, fraction := m.totals()
		add(fraction, fmt.Sprintf("%d of %d %s%s", finished, m.count, m.noun, m.totalETA("  ", now, fraction)))
		return lines
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, t := range m.items {
		add(ratio(float64(t.done), float64(t.total)), t.label+"  "+t.note)
	}
	return lines
}

func ratio(done, total float64) float64 { return min(done/max(total, 1), 1) }

// eta returns sep and the estimated remaining time, or "" if it is too early for an estimate.
func eta(sep string, spent time.Duration, fraction float64) string {
	if fraction < 0.001 || spent < time.Second {
		return ""
	}
	return sep + "ETA " + display.Duration(time.Duration(float64(spent)*(1-fraction)/fraction))
}
