package wire

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
)

func FuzzFrame(f *testing.F) {
	hello, end, beat := wireHello(), End{At: 1, SeenHead: 2}, Heartbeat{Head: 5, Load: wireLoad()}
	all := AppendEnd(AppendHeartbeat(AppendHello(nil, &hello), &beat), &end)
	f.Add(all)
	f.Add(make([]byte, 40))
	for _, r := range wireRows() {
		f.Add(AppendRow(all, &r))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		readAll(t, NewFrameReader(bytes.NewReader(b)))
		// Random frames fail the checksum: pass valid ones of each kind.
		for kind := KindHello; kind <= KindEnd+1; kind++ {
			frame, start := beginFrame(nil, kind)
			frame = endFrame(append(frame, b...), start)
			r := NewFrameReader(bytes.NewReader(frame))
			readAll(t, r)
			if r.err != io.EOF && len(b) <= maxFrame {
				t.Fatalf("kind %d, payload %x: %v, want %v", kind, b, r.err, io.EOF)
			}
		}
	})
}

// readAll reads every frame; a decoded one must decode alike once encoded again.
func readAll(t *testing.T, r *FrameReader) {
	for {
		kind, payload, err := r.Next()
		if err != nil {
			return
		}
		v, again, err := decodeAny(kind, payload)
		if err != nil {
			continue
		}
		kind2, payload2 := oneFrame(t, again)
		v2, again2, err := decodeAny(kind2, payload2)
		if err != nil || kind2 != kind || !reflect.DeepEqual(v2, v) || !bytes.Equal(again2, again) {
			t.Fatalf("kind %d, payload %x\ndecodes to     %+v\nencoded anew %x\ndecodes to     %+v, %v", kind, payload, v, payload2, v2, err)
		}
	}
}

func FuzzRow(f *testing.F) {
	rng := rand.New(rand.NewPCG(9, 10))
	for _, r := range wireRows() {
		f.Add(AppendRowFields(nil, &r))
		r.Ext = unknown
		f.Add(AppendRowFields(nil, &r))
	}
	for range 20 {
		r := randomRow(rng)
		f.Add(AppendRowFields(nil, &r))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		r, err := DecodeRow(payload)
		if err != nil {
			return
		}
		again := AppendRowFields(nil, &r)
		if got, err := DecodeRow(again); err != nil || !same(got, r) {
			t.Fatalf("%x\ndecodes to     %+v\nencoded anew %x\ndecodes to     %+v, %v", payload, r, again, got, err)
		}
		if len(again) > len(payload) {
			t.Fatalf("%x grew to %x", payload, again)
		}
		other := wireRows()["row_checkpoint"]
		m := jobs.Receive(&other, r, time.Time{}).Row
		if _, err := DecodeRow(AppendRowFields(nil, &m)); err != nil {
			t.Fatalf("%+v merged: %+v: %v", r.Job, m.Job, err)
		}
	})
}

func FuzzRequest(f *testing.F) {
	q := Request{Identity: wireIdentity(), Complete: true, Now: wireEpoch, Unlisted: true,
		Cursor: jobs.Cursor{Boot: wireID(0x30), At: 20, SeenHead: 30, BackAt: 1, BackTo: 9}, Wait: time.Second, Rows: 500, Bytes: 1 << 19,
		Effects: []replica.Effect{{ID: wireID(0x40), Rank: jobs.Completed}, {ID: wireID(0x41)}}}
	f.Add(EncodeRequest(q).Encode())
	f.Add(EncodeRequest(Request{Identity: wireIdentity()}).Encode())
	f.Add(string(EncodeFloorRequest(FloorRequest{Identity: wireIdentity(), Floor: wireEpoch, Head: 9})))
	f.Add(string(EncodeRefusal(&Refusal{Code: "x", Detail: "y"})))
	f.Fuzz(func(t *testing.T, s string) {
		if v, err := url.ParseQuery(s); err == nil {
			if q, err := DecodeRequest(v); err == nil {
				again := EncodeRequest(q)
				if got, err := DecodeRequest(again); err != nil || !reflect.DeepEqual(got, q) {
					t.Fatalf("%q\ndecodes to     %+v\nencoded anew %q\ndecodes to     %+v, %v", s, q, again.Encode(), got, err)
				}
			}
		}
		if r, err := DecodeFloorRequest(strings.NewReader(s)); err == nil {
			again := EncodeFloorRequest(r)
			if got, err := DecodeFloorRequest(bytes.NewReader(again)); err != nil || got != r {
				t.Fatalf("%q\ndecodes to     %+v\nencoded anew %s\ndecodes to     %+v, %v", s, r, again, got, err)
			}
		}
		if r, err := DecodeRefusal(strings.NewReader(s)); err == nil {
			again := EncodeRefusal(r)
			if got, err := DecodeRefusal(bytes.NewReader(again)); len(again) <= MaxBody && (err != nil || *got != *r) {
				t.Fatalf("%q\ndecodes to     %+v\nencoded anew %s\ndecodes to     %+v, %v", s, r, again, got, err)
			}
		}
	})
}

func FuzzCopies(f *testing.F) {
	var all []jobs.Row
	for _, r := range wireRows() {
		all = append(all, r)
		b, _ := AppendCopies(nil, wireID(1), []jobs.Row{r}, MaxPacket)
		f.Add(b)
	}
	b, _ := AppendCopies(nil, wireID(1), all, MaxPacket)
	f.Add(b)
	f.Add(AppendHint(nil, wireID(1), 1<<40, 1000, 8))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, _, err := DecodeCopies(b); err == nil {
			if _, err := DecodeHint(b); err == nil {
				t.Fatalf("%x is both copies and a hint", b)
			}
		}
		if len(b) < packetBytes { // else mend the checksum, or chance never gets in
			return
		}
		for _, kind := range []byte{PacketCopies, PacketHint} {
			b := bytes.Clone(b)
			b[0] = kind
			b = endPacket(b, 0)
			if h, err := DecodeHint(b); err == nil {
				again := AppendHint(nil, h.Boot, h.Head, h.Waiting, h.FreeWorkers)
				if got, err := DecodeHint(again); err != nil || got != h || len(again) > maxHint {
					t.Fatalf("%x\ndecodes to     %+v\nencoded anew %x\ndecodes to     %+v, %v", b, h, again, got, err)
				}
			}
			boot, rows, err := DecodeCopies(b)
			if err != nil {
				continue
			}
			again, taken := AppendCopies(nil, boot, rows, len(b))
			boot2, rows2, err := DecodeCopies(again)
			if err != nil || taken != len(rows) || boot2 != boot || !slices.EqualFunc(rows2, rows, same) {
				t.Fatalf("%x\ndecodes to     %s %+v\nencoded anew %x, %d rows\ndecodes to     %s %+v, %v", b, boot, rows, again, taken, boot2, rows2, err)
			}
		}
	})
}
