package screen

import (
	"strings"
	"testing"
	"time"
)

func TestMeter_barsAndLogLine(t *testing.T) {
	m := &Meter{noun: "files", count: 2}
	m.Add("a\x1b[2J", 10).Set(5, "sending")
	m.Add("b", 10).Finish()
	now := m.began.Add(3 * time.Second)
	check := func(got, want string) {
		t.Helper()
		if got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
	check(m.logLine(now), "workmanager: 1 of 2 files done, 75%, ETA 1s")
	check(strings.Join(m.bars(now, 61), "\n"), "[#####-----]   50%  a [2J  sending\n[##########]  100%  b  ")
	check(m.bars(now, 16)[0], " 50%  a [2…ding")
	m.count = 10
	check(strings.Join(m.bars(now, 61), "\n"), "[#---------]   10%  1 of 10 files  ETA 27s")

	m.SetWaiting()
	check(m.bars(now, 61)[0], "[#---------]   10%  1 of 10 files")
	check(m.logLine(now), "workmanager: 1 of 10 files done, 10%")
	m.count = 2
	check(m.logLine(now), "workmanager: 1 of 2 files done, 75%")
}

func TestMeter_logLineIsBelow100PercentUntilAllItemsAreDone(t *testing.T) {
	for _, c := range []struct {
		count, finished, sent int
		want                  string
	}{
		{600, 444, 0, "444 of 600 files done, 74%"},
		{600, 444, 156, "444 of 600 files done, 74%"},
		{4, 1, 0, "1 of 4 files done, 25%"},
		{2, 1, 1, "1 of 2 files done, 99%"},
		{2, 2, 0, "2 of 2 files done, 100%"},
	} {
		m := &Meter{noun: "files", count: c.count}
		for range c.finished {
			m.Add("file", 10).Finish()
		}
		for range c.sent {
			m.Add("file", 10).Set(10, "")
		}

		if got := m.logLine(m.began); !strings.HasSuffix(got, c.want) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestConsole_erasesBarBeforeOtherOutput(t *testing.T) {
	var out strings.Builder
	c := &Console{Config: Config{Stdout: &out, Stderr: &out}, isLive: true}
	c.Print(nil, []string{"bar"})
	_, _ = terminalWriter{c, c.Stdout}.Write([]byte("half a line"))
	c.Print(nil, []string{"would overwrite the line"})
	c.Print([]string{"notice"}, nil)
	if want := "\x1b[?7lbar\r\x1b[?7h" + eraseBar + "half a line\nnotice\n"; out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}
