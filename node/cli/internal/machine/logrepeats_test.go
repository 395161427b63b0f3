package machine

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs/jobstest"
)

func TestRepeatLimiter_summarizesRepeatedFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out jobstest.Buffer
		log := slog.New(newRepeatLimiter(slog.NewTextHandler(&out, nil)))
		warn := func(free int) { log.Warn("cannot write", "err", fmt.Errorf("%d MiB are free", free)) }
		for i := range 50 {
			warn(i)
			time.Sleep(700 * time.Millisecond)
		}
		time.Sleep(2 * repeatInterval)
		warn(50)
		warn(51)
		flushRepeats(log)
		time.Sleep(2 * repeatInterval)

		want := []string{`"0 MiB are free"`, `"42 MiB are free" repeats=42`, `"49 MiB are free" repeats=7`, `"50 MiB are free"`, `"51 MiB are free" repeats=1`}
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		if len(lines) != len(want) {
			t.Fatalf("got %d lines, want %d:\n%s", len(lines), len(want), &out)
		}
		for i, line := range lines {
			if !strings.HasSuffix(line, want[i]) {
				t.Errorf("got %s, want the suffix %s", line, want[i])
			}
		}
	})
}

func TestRepeatLimiter_passesDistinctLines(t *testing.T) {
	const n = maxRepeatedLines + 2
	for name, write := range map[string]func(*slog.Logger, int){
		"audit":           func(l *slog.Logger, _ int) { l.Warn("worker quarantined by an operator", "worker", "w") },
		"info":            func(l *slog.Logger, _ int) { l.Info("job failed", "err", "exit 1") },
		"other attribute": func(l *slog.Logger, i int) { l.Error("damaged", "job", i, "err", "bad hash") },
		"other logger":    func(l *slog.Logger, i int) { l.With("job", i).Error("damaged", "err", "bad hash") },
		"other group":     func(l *slog.Logger, i int) { l.WithGroup(fmt.Sprint(i)).Error("damaged", "err", "bad hash") },
		"other error":     func(l *slog.Logger, i int) { l.Warn("failed", "err", strings.Repeat("x", i)) },
	} {
		synctest.Test(t, func(t *testing.T) {
			var out jobstest.Buffer
			log := slog.New(newRepeatLimiter(slog.NewTextHandler(&out, nil)))
			for i := range n {
				write(log, i)
			}
			if got := strings.Count(out.String(), "\n"); got != n {
				t.Errorf("%s: got %d lines, want %d", name, got, n)
			}
		})
	}
}
