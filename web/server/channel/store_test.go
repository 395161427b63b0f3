package channel

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

var commands = Key{"alice", "commands"}

// newStore returns a store on the clock of the test's synctest bubble.
func newStore(limits Limits) *Store { return New(Config{Now: time.Now, Limits: limits}) }

// message returns a message that was sent at an offset from now.
func message(payload string, offset time.Duration, to ...string) Message {
	return Message{Payload: payload, At: time.Now().Add(offset).UnixMicro(), To: to}
}

func publish(s *Store, key Key, payloads ...string) {
	for _, payload := range payloads {
		s.Publish(key, []Message{message(payload, 0)})
	}
}

// checkRead compares all that q selects with the payloads in want, and returns the next cursor.
func checkRead(t *testing.T, s *Store, q Query, want string) Cursor {
	t.Helper()
	page := s.Read(q, math.MaxInt)
	if got := strings.Join(page.Payloads, " "); got != want {
		t.Errorf("%+v: got %q, want %q", q, got, want)
	}
	return page.Cursor
}

// checkEmptied checks that the store keeps nothing once its messages have expired.
func checkEmptied(t *testing.T, s *Store) {
	t.Helper()
	time.Sleep(MaxAge)
	s.Start(Key{"nobody", "other"})
	if s.size != 0 || len(s.channels)+len(s.owners)+len(s.waiters) != 0 {
		t.Errorf("left: %d bytes, %d channels, %d owners, waiters of %d channels", s.size, len(s.channels), len(s.owners), len(s.waiters))
	}
}

func TestStart_excludesEarlierMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, peer := newStore(DefaultLimits()), newStore(DefaultLimits())
		ahead := message("ahead", time.Second)
		s.Publish(commands, []Message{ahead, message("now", 0), message("far-ahead", MaxAge), {Payload: "last", At: math.MaxInt64}})
		q := Query{Key: commands, After: s.Start(commands)}
		time.Sleep(2 * time.Second)
		for _, store := range []*Store{s, peer} {
			store.Publish(commands, []Message{ahead, message("new", 0)})
			checkRead(t, store, q, "new")
		}
		checkRead(t, s, Query{Key: commands}, "ahead now ahead new")
	})
}

func TestRead_selectsByOwnerNameAndAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(DefaultLimits())
		s.Publish(commands, []Message{message("all", 0), message("one", 0, "w1"), message("two", 0, "w1", "w2")})
		for address, want := range map[string]string{"": "all", "w1": "all one two", "w2": "all two", "w3": "all"} {
			checkRead(t, s, Query{Key: commands, Address: address}, want)
		}
		for _, key := range []Key{{"bob", "commands"}, {"", "commands"}, {"alice", "events"}} {
			checkRead(t, s, Query{Key: key, Address: "w1"}, "")
		}
	})
}

func TestRead_resumesAfterAFullPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(DefaultLimits())
		publish(s, commands, "a", "b", "large", "c")
		page := s.Read(Query{Key: commands}, 4)
		if !slices.Equal(page.Payloads, []string{"a", "b"}) || page.NextSize != len("large") {
			t.Errorf("first page: %+v", page)
		}
		cursor := checkRead(t, s, Query{Key: commands, After: page.Cursor}, "large c")
		checkRead(t, s, Query{Key: commands, After: cursor}, "")
		checkEmptied(t, s)
		publish(s, commands, "recreated")
		checkRead(t, s, Query{Key: commands, After: cursor}, "recreated")
	})
}

func TestPublish_messageExpiresByItsTimeOrItsArrival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(DefaultLimits())
		s.Publish(commands, []Message{message("ahead", 30*time.Second), message("late", -50*time.Second), message("expired", -MaxAge)})
		q := Query{Key: commands}
		checkRead(t, s, q, "ahead late")
		time.Sleep(10 * time.Second)
		checkRead(t, s, q, "ahead")
		time.Sleep(50 * time.Second)
		checkRead(t, s, q, "")
		checkEmptied(t, s)
	})
}

func TestPublish_evictsTheOldestWithinTheExceededLimit(t *testing.T) {
	const room = 6*itemOverhead + 100 // for two channels and four messages
	a, b, other := Key{"alice", "a"}, Key{"alice", "b"}, Key{"bob", "a"}
	for name, tc := range map[string]struct {
		limits Limits
		want   map[Key]string
	}{
		"channel":       {Limits{3*itemOverhead + 100, math.MaxInt, math.MaxInt}, map[Key]string{other: "0", a: "1", b: "4 5"}},
		"owner":         {Limits{math.MaxInt, room, math.MaxInt}, map[Key]string{other: "0", a: "", b: "2 3 4 5"}},
		"store":         {Limits{math.MaxInt, math.MaxInt, room}, map[Key]string{other: "0", a: "", b: "3 4 5"}},
		"message alone": {Limits{1, 1, 1}, map[Key]string{other: "", a: "", b: ""}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStore(tc.limits)
				publish(s, other, "0")
				publish(s, a, "1")
				publish(s, b, "2", "3", "4", "5")
				for key, want := range tc.want {
					checkRead(t, s, Query{Key: key}, want)
				}
				checkEmptied(t, s)
			})
		})
	}
}

func TestPublish_heapStaysWithinTheLimit(t *testing.T) {
	const limit = 2 << 20
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	for name, next := range map[string]func(i string) (Key, Message){
		"tiny messages": func(i string) (Key, Message) { return commands, message(i, 0) },
		"names from long URLs": func(i string) (Key, Message) {
			return Key{"alice", (i + strings.Repeat(" ", 1000))[:64]}, message(i, 0)
		},
		"addresses with spare capacity": func(i string) (Key, Message) {
			return commands, message(i, 0, append(make([]string, 0, 100), i, i+"a", i+"b")...)
		},
	} {
		before := heap()
		s := newStore(Limits{limit, limit, limit})
		for i := range 20_000 {
			key, m := next(strconv.Itoa(i))
			s.Publish(key, []Message{m})
		}
		if used := heap() - before; used > limit*5/4 {
			t.Errorf("%s: %d bytes of heap for %d charged", name, used, s.size)
		}
		runtime.KeepAlive(s)
	}
}

func TestWait_endsOnlyForAMatchingMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(DefaultLimits())
		ctx, cancel := context.WithCancel(t.Context())
		woken := make(chan string, 3)
		for address, key := range map[string]Key{"w1": commands, "w2": commands, "bob": {"bob", "commands"}} {
			q := Query{key, s.Start(key), address}
			go func() {
				s.Wait(ctx, q)
				woken <- address
			}()
		}
		synctest.Wait()
		if len(s.channels) != 0 {
			t.Error("a waiter created a channel")
		}
		check := func(want ...string) {
			t.Helper()
			synctest.Wait()
			var got []string
			for len(woken) > 0 {
				got = append(got, <-woken)
			}
			if !slices.Equal(got, want) {
				t.Errorf("woken: %q, want %q", got, want)
			}
		}
		s.Publish(commands, []Message{message("early", -1*time.Second), message("early", -1*time.Second, "w1"), message("other", 0, "w3")})
		check()
		s.Publish(commands, []Message{message("one", 0, "w1", "bob")})
		check("w1")
		publish(s, commands, "all")
		check("w2")
		s.Wait(ctx, Query{Key: commands}) // returns at once
		cancel()
		check("bob")
		checkEmptied(t, s)
	})
}

func TestParseCursor(t *testing.T) {
	for _, text := range []string{"0", "17,ffffffffffffffff.0", "1,a.1,b.2,c.3,d.4"} {
		if c, err := ParseCursor(text); err != nil || c.String() != text {
			t.Errorf("%q: got %q, %v", text, c, err)
		}
	}
	for _, text := range []string{"", "-1", "x", "1,", "1,a", "1,a.", "1,.1", "1,a.1.1", "1,g.1", "1,a.1,b.2,c.3,d.4,e.5", fmt.Sprint(uint64(1 << 63))} {
		if c, err := ParseCursor(text); err == nil {
			t.Errorf("%q: got %q, want an error", text, c)
		}
	}
}
