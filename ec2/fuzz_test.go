package ec2

import (
	"bytes"
	"compress/flate"
	"math"
	"slices"
	"testing"
	"time"
)

// FuzzShare reads the state of the other node's scheduler within bounds, and shares the
// same state after it was read.
func FuzzShare(f *testing.F) {
	now := time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
	plain := func(s string) []byte {
		var b bytes.Buffer
		w, err := flate.NewWriter(&b, flate.BestCompression)
		if err != nil {
			f.Fatal(err)
		}
		if _, err := w.Write([]byte(s)); err != nil {
			f.Fatal(err)
		}
		if err := w.Close(); err != nil {
			f.Fatal(err)
		}
		return b.Bytes()
	}
	full := sharedState{Marks: []genState{newGenState(0, false), newGenState(7, true)}, Leads: true, Drain: []string{"i-1"}, Idle: []string{"i-1 30", "i-2"},
		Workers: []string{formatWorker(now, Worker{Instance: "i-1", Lanes: 8, Rate: 1e6, Leases: 3, Leased: true, LeasedAt: now.Add(-time.Minute)})}}
	f.Add(full.encode(), []byte(nil))
	f.Add([]byte(nil), []byte(`{"m":[1,2,3],"w":["i-1 1 1e300 5 -1","x","i 1 NaN 1 1"],"i":["a 99999999999999999999","b -1","c 9223372036854775807"],"x":1}`))
	f.Add([]byte(nil), []byte(`{"w":["i-1 1 1 5 9223372036854775807"]}`))
	f.Add([]byte(nil), []byte(`{"m":[18446744073709551615]}`))
	f.Add([]byte(nil), []byte(`{"m":[-1]}`))
	f.Add([]byte{1, 2, 3}, []byte("null"))
	f.Fuzz(func(t *testing.T, packed, text []byte) {
		for _, b := range [][]byte{packed, plain(string(text))} { // chance packs little that unpacks
			s, err := decodeSharedState(b)
			if err != nil {
				continue
			}
			for _, m := range s.Marks {
				if m > 1<<40 {
					t.Fatalf("%q: mark %d", b, m)
				}
			}
			again, err := decodeSharedState(s.encode())
			if err != nil || !slices.Equal(again.Marks, s.Marks) || again.Leads != s.Leads || !slices.Equal(again.Workers, s.Workers) || !slices.Equal(again.Drain, s.Drain) || !slices.Equal(again.Idle, s.Idle) {
				t.Fatalf("%+v\ntold again is %+v, %v", s, again, err)
			}
			l := newLedger(Config{})
			for k, m := range s.Marks {
				l.advance(k, m) // of slots that this fleet may not have
			}
			for _, w := range s.Workers {
				got, err := parseWorker(now, w)
				if err == nil && (got.Leased && got.LeasedAt.After(now) || got.SeenAt != now) {
					t.Fatalf("readWorker(%q) = %+v", w, got)
				}
				if err == nil && !math.IsNaN(got.Rate) && len(got.Instance) < 100 {
					if back, err := parseWorker(now, formatWorker(now, got)); err != nil || back.Instance != got.Instance || back.Leased != got.Leased {
						t.Fatalf("%q read is %+v, told again %+v, %v", w, got, back, err)
					}
				}
			}
			for id, d := range s.instructions().Idle {
				if d < 0 || d%time.Second != 0 {
					t.Fatalf("%q idles for %v", id, d)
				}
			}
		}
	})
}
