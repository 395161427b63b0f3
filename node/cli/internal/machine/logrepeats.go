package machine

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs/lib/lazyregexp"
)

const (
	// repeatInterval is how often the repeats of a log line are summarized.
	repeatInterval = 30 * time.Second
	// maxRepeatedLines bounds the tracked lines. Further lines are logged without a limit.
	maxRepeatedLines = 1024
)

// digits matches the parts of an error that vary between repeats, such as ports and free bytes.
var digits = lazyregexp.New(`[0-9]+`)

// repeatLimiter is a slog.Handler that logs a failure once. It then summarizes the repeats in one line per
// repeatInterval, with their number in the attribute "repeats". A failure is a warning or an error with the attribute
// "err". Lines that differ in any other attribute are distinct, and lines without "err", such as alarms and the actions
// of operators, always pass.
type repeatLimiter struct {
	next    slog.Handler
	scope   string // the attributes and groups of next
	repeats *repeatTable
}

// repeatTable has the recent failures of a repeatLimiter and of the handlers derived from it.
type repeatTable struct {
	mu    sync.Mutex // guards lines and their fields
	lines map[string]*repeatedLine
}

type repeatedLine struct {
	handler slog.Handler
	latest  slog.Record
	count   int // repeats since the line was last logged
}

func newRepeatLimiter(next slog.Handler) *repeatLimiter {
	return &repeatLimiter{next: next, repeats: &repeatTable{lines: map[string]*repeatedLine{}}}
}

func (h *repeatLimiter) Enabled(ctx context.Context, level slog.Level) bool {
	return h.next.Enabled(ctx, level)
}

func (h *repeatLimiter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &repeatLimiter{h.next.WithAttrs(attrs), fmt.Sprintf("%s %q", h.scope, attrs), h.repeats}
}

func (h *repeatLimiter) WithGroup(name string) slog.Handler {
	return &repeatLimiter{h.next.WithGroup(name), fmt.Sprintf("%s %q", h.scope, name), h.repeats}
}

func (h *repeatLimiter) Handle(ctx context.Context, r slog.Record) error {
	if key, isFailure := h.failureKey(r); isFailure && h.repeats.add(key, h.next, r) {
		return nil
	}
	return h.next.Handle(ctx, r)
}

// failureKey returns a string that is equal for the repeats of a failure.
func (h *repeatLimiter) failureKey(r slog.Record) (_ string, isFailure bool) {
	if r.Level < slog.LevelWarn {
		return "", false
	}
	var key strings.Builder
	fmt.Fprintf(&key, "%s %s %q", h.scope, r.Level, r.Message)
	for a := range r.Attrs {
		value := a.Value.Resolve().String()
		if a.Key == "err" {
			isFailure = true
			value = digits.Compiled().ReplaceAllLiteralString(value, "0")
		}
		fmt.Fprintf(&key, " %s=%q", a.Key, value)
	}
	return key.String(), isFailure
}

// add records a failure, and reports whether it is a repeat that a summary will count.
func (t *repeatTable) add(key string, handler slog.Handler, r slog.Record) (isRepeat bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if line, ok := t.lines[key]; ok {
		line.latest = r.Clone()
		line.count++
		return true
	}
	if len(t.lines) < maxRepeatedLines {
		t.lines[key] = &repeatedLine{handler: handler}
		t.summarizeLater(key)
	}
	return false
}

// summarizeLater logs the count of a line's repeats after each repeatInterval, and forgets the line after an interval
// without repeats.
func (t *repeatTable) summarizeLater(key string) {
	time.AfterFunc(repeatInterval, func() {
		t.mu.Lock()
		line := *t.lines[key]
		if line.count == 0 { // the next occurrence is logged at once
			delete(t.lines, key)
		} else {
			t.lines[key].count = 0
			t.summarizeLater(key)
		}
		t.mu.Unlock()
		line.logSummary()
	})
}

func (l repeatedLine) logSummary() {
	if l.count > 0 {
		l.latest.AddAttrs(slog.Int("repeats", l.count))
		_ = l.handler.Handle(context.Background(), l.latest) // slog.Logger ignores this error too
	}
}

// flushRepeats logs the pending summaries of a logger before the process exits.
func flushRepeats(log *slog.Logger) {
	h, ok := log.Handler().(*repeatLimiter)
	if !ok {
		return
	}
	var pending []repeatedLine
	h.repeats.mu.Lock()
	for _, key := range slices.Sorted(maps.Keys(h.repeats.lines)) {
		pending = append(pending, *h.repeats.lines[key])
		h.repeats.lines[key].count = 0
	}
	h.repeats.mu.Unlock()
	for _, line := range pending {
		line.logSummary()
	}
}
