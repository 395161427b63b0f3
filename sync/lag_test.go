package sync

import (
	"testing"
	"time"

	"workmanager/sync/wire"
)

// lagTest drives two engines, and measures the lag at a.
type lagTest struct {
	*testing.T
	clock
	a, b *shelved
	jobs int
}

// pass lets time pass at a, and calls each after every step.
func (l *lagTest) pass(d time.Duration, each func()) {
	for ; d > 0; d -= stepInterval {
		l.ms.Add(stepInterval.Milliseconds())
		each()
		l.a.Step()
	}
}

func (l *lagTest) put(x *shelved, count int) {
	for range count {
		l.jobs++
		x.s.put(newJob(l.jobs, "a"))
	}
	l.a.Step()
}

// request makes to request one row of from, and returns a function that delivers the reply.
func (l *lagTest) request(from, to *shelved) (deliver func()) {
	req := to.Ask()
	req.Rows = 1
	reply, err := from.Answer(l.Context(), req)
	if err != nil {
		l.Fatal(err)
	}
	return func() {
		if err := to.Take(l.Context(), req, reply); err != nil {
			l.Fatal(err)
		}
	}
}

func (l *lagTest) heartbeat() { l.a.recordHeartbeat(wire.Heartbeat{Head: l.b.s.Head(), Now: l.now()}) }

func TestLag(t *testing.T) {
	const s = time.Second
	rowsArrive := func(d time.Duration) func(*lagTest) {
		return func(l *lagTest) { l.pass(d, l.a.recordFrame) }
	}
	for _, c := range []struct {
		name        string
		run         func(*lagTest)
		lag, mutual time.Duration
	}{
		{"an idle long poll", func(l *lagTest) { l.pass(time.Minute, l.heartbeat) }, 0, 0},
		{"below the minimum", rowsArrive(minLag - stepInterval), 0, 0},
		{"a slow reply", rowsArrive(20 * s), 20 * s, 20 * s},
		{"above the maximum", rowsArrive(time.Minute), maxLag, maxLag},
		{"alone", func(l *lagTest) { l.pass(20*s, func() {}) }, 0, 0},
		{"heartbeats while the peer builds a reply", func(l *lagTest) {
			l.put(l.b, 1)
			l.pass(5*s, l.heartbeat)
		}, 5 * s, 5 * s},
		{"a reply is as old as its request", func(l *lagTest) {
			l.pass(5*s, l.a.recordFrame)
			deliver := l.request(l.b, l.a)
			l.pass(20*s, l.a.recordFrame)
			deliver()
		}, 20 * s, 20 * s},
		{"a long poll ends with a row", func(l *lagTest) {
			deliver := l.request(l.b, l.a)
			l.pass(3*s, l.heartbeat)
			deliver()
		}, 0, 0},
		{"a chunk from the middle of the feed", func(l *lagTest) {
			l.put(l.b, 2)
			l.pass(20*s, l.a.recordFrame)
			l.request(l.b, l.a)()
		}, 20 * s, 20 * s},
		{"caught up", func(l *lagTest) {
			l.put(l.b, 2)
			l.pass(20*s, l.a.recordFrame)
			carry(l, l.b, l.a)
		}, 0, 0},
		{"the clock was set back", func(l *lagTest) {
			l.ms.Add(-time.Hour.Milliseconds())
			carry(l, l.b, l.a)
			l.pass(20*s, l.a.recordFrame)
		}, 20 * s, 20 * s},
		{"the peer lags", func(l *lagTest) {
			l.put(l.a, 1)
			l.pass(20*s, l.heartbeat)
		}, 0, 20 * s},
		{"the peer reads on, but not to the end", func(l *lagTest) {
			l.put(l.a, 1)
			l.pass(20*s, l.heartbeat)
			l.put(l.a, 2)
			l.request(l.a, l.b)()
			l.request(l.a, l.b)()
		}, 0, 20 * s},
		{"the peer has caught up", func(l *lagTest) {
			l.put(l.a, 1)
			l.pass(20*s, l.heartbeat)
			carry(l, l.a, l.b)
			carry(l, l.a, l.b)
		}, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := &lagTest{T: t}
			l.a, l.b = newCurrentPair(t, l.now)
			c.run(l)
			if lag, mutual := l.a.Lag(), l.a.MutualLag(); lag != c.lag || mutual != c.mutual {
				t.Errorf("Lag = %v and MutualLag = %v, want %v and %v", lag, mutual, c.lag, c.mutual)
			}
		})
	}
}

func TestLag_isZeroWithoutAPeer(t *testing.T) {
	c := &clock{}
	e := New(Config{Node: "a", Now: c.now}, newShelf(1), &stubHost{})
	c.ms.Add(20_000)
	if e.Lag() != 0 || e.MutualLag() != 0 {
		t.Errorf("Lag = %v and MutualLag = %v", e.Lag(), e.MutualLag())
	}
}
