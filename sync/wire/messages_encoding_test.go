package wire

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"flag"
	"io"
	"math"
	"math/rand/v2"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
)

var update = flag.Bool("update", false, "write the golden files anew")

func TestWireGolden(t *testing.T) {
	hello, end := wireHello(), End{At: 100, SeenHead: 300, BackAt: 42, More: true, RCov: 7, HasRCov: true}
	beat := Heartbeat{Head: 77, Now: wireEpoch, Load: Load{Waiting: 2, Leased: 1, Workers: 4}}
	frames := map[string][]byte{
		"hello":     AppendHello(nil, &hello),
		"heartbeat": AppendHeartbeat(nil, &beat),
		"end":       AppendEnd(nil, &end),
	}
	want := map[string]any{"hello": hello, "heartbeat": beat, "end": end}
	rows := wireRows()
	for name, r := range rows {
		frames[name], want[name] = AppendRow(nil, &r), r
	}
	for name, got := range frames {
		golden := readGolden(t, name+".hex", []byte(hexLines(got)))
		b, err := hex.DecodeString(strings.Join(strings.Fields(string(golden)), ""))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if !bytes.Equal(got, b) {
			t.Errorf("%s: encoded\n%swant\n%s", name, hexLines(got), golden)
		}
		v, again, err := decodeAny(oneFrame(t, b))
		if err != nil || !reflect.DeepEqual(v, want[name]) || !bytes.Equal(again, b) {
			t.Errorf("%s: decoded %+v, %v, want %+v", name, v, err, want[name])
		}
	}

	copies, taken := AppendCopies(nil, wireID(0x20), []jobs.Row{rows["row_open"], rows["row_completed"], rows["row_ext"]}, MaxPacket)
	if taken != 3 || len(copies) > MaxPacket {
		t.Errorf("appendCopies took %d rows in %d bytes, want 3 in at most %d", taken, len(copies), MaxPacket)
	}
	for name, got := range map[string]string{
		"copies.hex": hexLines(copies),
		"hint.hex":   hexLines(AppendHint(nil, wireID(0x20), 123456, 1000, 8)),
		"request.txt": EncodeRequest(Request{Identity: wireIdentity(), Complete: true, Now: wireEpoch, Unlisted: true,
			Cursor: jobs.Cursor{Boot: wireID(0x30), At: 20, SeenHead: 30, BackAt: 1, BackTo: 9},
			Wait:   time.Second, Rows: 500, Bytes: 1 << 19}).Encode() + "\n",
		"floor.json":   string(EncodeFloorRequest(FloorRequest{Identity: wireIdentity(), Floor: wireEpoch, Head: 9})) + "\n",
		"refusal.json": string(EncodeRefusal(&Refusal{Code: RefusedCluster, Detail: `cluster "x", this is "y"`})) + "\n",
	} {
		if want := string(readGolden(t, name, []byte(got))); got != want {
			t.Errorf("%s: encoded\n%swant\n%s", name, got, want)
		}
	}
}

func TestRowRoundTrip(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var d RowDecoder
	var b []byte
	var before jobs.Row
	frames := NewFrameReader(nil)
	for n := range 20_000 {
		r := randomRow(rng)
		b = AppendRow(b[:0], &r)
		frames.Reset(bytes.NewReader(b))
		kind, payload, err := frames.Next()
		if err != nil || kind != KindRow {
			t.Fatalf("row %d, %+v: frame of kind %d, %v", n, r, kind, err)
		}
		got, err := d.Decode(payload)
		if err != nil || !same(got, r) {
			t.Fatalf("row %d: got %+v, %v\nwant %+v", n, got, err, r)
		}

		// The merge of two rows is a valid row again.
		before.Job.ID = r.Job.ID
		if n%2 == 0 {
			before.Job.V1, before.Job.Iterations = r.Job.V1, r.Job.Iterations
			if before.Job.Purged {
				before.Job.V1 = jobs.Value{}
			}
		}
		if _, err := DecodeRow(AppendRowFields(nil, &before)); n > 0 && err == nil {
			m := jobs.Row{Job: jobs.Merge(before.Job, r.Job), LSeq: r.LSeq}
			if got, err := DecodeRow(AppendRowFields(nil, &m)); err != nil || !same(got, m) {
				t.Fatalf("row %d: Merge(%+v, %+v): got %+v, %v\nwant %+v", n, before.Job, r.Job, got, err, m)
			}
		}
		before = r
	}
}

// Rows of program jobs, and their merges, decode to what was encoded.
func TestProgramRowRoundTrip(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	var before jobs.Row
	for n := range 5000 {
		r := wireProgramRow(rng, 1)
		if rng.IntN(2) == 0 {
			keys := []string{"a", "käse 7", strings.Repeat("g", jobs.MaxGroupBytes)}
			r.Brief.Group = jobs.Group{Key: keys[rng.IntN(len(keys))], Mode: jobs.GroupMode(rng.IntN(3)), Place: int64(rng.Uint64()) >> rng.IntN(64)}
		}
		now := wireEpoch.Add(time.Duration(rng.IntN(1e9)) * time.Microsecond)
		switch rng.IntN(6) {
		case 0:
			r.Job, _ = r.Job.Complete(jobs.Value{byte(rng.Uint32())}, now)
			r.Brief = r.Brief.With(rng.Int64N(1<<40), "text/plain")
			if rng.IntN(2) == 0 {
				r.Job, _ = r.Job.Expire()
			}
		case 1:
			r.Job, _ = r.Job.Fail("no", now)
		case 2:
			r.Job, _ = r.Job.Cancel(now)
		case 3:
			r.Job, _ = r.Job.Purge(now)
			r.Brief = nil
		case 4:
			r.Job = r.Job.Miss(now)
		}
		sent := []jobs.Row{r}
		if n > 0 {
			sent = append(sent, jobs.Receive(&before, r, time.Time{}).Row)
		}
		for _, r := range sent {
			if got, err := DecodeRow(AppendRowFields(nil, &r)); err != nil || !same(got, r) {
				t.Fatalf("row %d: got %+v %+v, %v\nwant %+v %+v", n, got, got.Brief, err, r, r.Brief)
			}
		}
		before = r
	}
}

func TestTimesCompareWithTheStores(t *testing.T) {
	for _, at := range []time.Time{{}, wireEpoch, wireEpoch.Add(999), time.Unix(-1, 1000), time.UnixMicro(0),
		wireEpoch.In(time.FixedZone("", 3600)), time.Now()} {
		b := appendTime(nil, rowGCAfter, at)
		var got time.Time
		if len(b) > 0 {
			var err error
			if got, err = readTime(b[2:]); err != nil {
				t.Errorf("instant %v: %v", at, err)
			}
		}
		var want time.Time // jobs/store: instant(micros(at))
		if us := at.UnixMicro(); !at.IsZero() && us != 0 {
			want = time.UnixMicro(us).UTC()
		}
		if got != want {
			t.Errorf("instant %v: got %#v, want %#v", at, got, want)
		}
	}
	for _, us := range []int64{math.MinInt64, time.Time{}.UnixMicro(), time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC).UnixMicro(), math.MaxInt64} {
		if got, err := readTime(binary.AppendVarint(nil, us)); err == nil {
			t.Errorf("instant of %d microseconds = %v, want an error", us, got)
		}
	}
}

func TestMessagesRoundTrip(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	at := func() time.Time {
		if rng.IntN(4) == 0 {
			return time.Time{}
		}
		return time.UnixMicro(rng.Int64N(lastMicro)).UTC()
	}
	num := func() int64 {
		return max(0, rng.Int64N(math.MaxInt64)>>(1+rng.UintN(63))-1)
	}
	for range 2000 {
		load := Load{MinRetention: time.Duration(rng.IntN(3)) * time.Hour, WantedFloor: at(), Waiting: num(), Remaining: jobs.Work{Hi: uint64(num()), Lo: rng.Uint64()}, Leased: num(), FreeLanes: num(), Workers: num(), Rate: num(), Done: num(), Arriving: num(), Incoming: num()}
		if n := rng.IntN(4); n > 0 {
			load.Fleet = make([]byte, (n-1)*maxFleet/2)
			load.Unsaved, load.LongestLeft, load.JobRate = rng.Uint64(), rng.Uint64(), rng.Uint64()
			load.IsDiskSlow, load.IsFull = true, n > 1
			load.Heads = new(hashlease.Heads)
			load.Heads[3*n] = hashlease.Head{Deadline: -num(), Left: rng.Uint64(), Longest: rng.Uint64()}
			load.WorkerHashes = append(make([]uint32, maxWorkerHashes/n-1), rng.Uint32())
		}
		live := jobs.LSeq(num())
		hello := Hello{Identity: wireIdentity(), Head: live + jobs.LSeq(rng.Int64N(int64(math.MaxInt64-live))),
			Floor: at(), Promise: at(), Now: at(), Reset: rng.IntN(2) == 0, LiveFrom: live, Complete: rng.IntN(2) == 0, Load: load}
		if got, _, err := decodeAny(oneFrame(t, AppendHello(nil, &hello))); err != nil || !reflect.DeepEqual(got, hello) {
			t.Fatalf("hello: got %+v, %v\nwant %+v", got, err, hello)
		}
		beat := Heartbeat{Head: jobs.LSeq(num()), Now: at(), Load: load}
		if got, _, err := decodeAny(oneFrame(t, AppendHeartbeat(nil, &beat))); err != nil || !reflect.DeepEqual(got, beat) {
			t.Fatalf("heartbeat: got %+v, %v\nwant %+v", got, err, beat)
		}
		end := End{SeenHead: jobs.LSeq(num()), More: rng.IntN(2) == 0, DefersScrub: rng.IntN(2) == 0}
		end.At, end.BackAt = jobs.LSeq(rng.Int64N(int64(end.SeenHead)+1)), jobs.LSeq(rng.Int64N(int64(end.SeenHead)+1))
		if rng.IntN(2) == 0 {
			end.HasRCov, end.RCov = true, jobs.RSeq(num())
		}
		if got, _, err := decodeAny(oneFrame(t, AppendEnd(nil, &end))); err != nil || !reflect.DeepEqual(got, end) {
			t.Fatalf("end: got %+v, %v\nwant %+v", got, err, end)
		}
	}
	if got, _, err := decodeAny(oneFrame(t, AppendHeartbeat(nil, &Heartbeat{Load: Load{FreeLanes: -1}}))); err != nil || !reflect.DeepEqual(got, Heartbeat{}) {
		t.Errorf("heartbeat with -1 free lanes: got %+v, %v, want none", got, err)
	}
}

// unknown are fields of a later release, one with a key that is written longer
// than it need be.
var unknown = []byte{60, 0, 61, 3, 1, 2, 3, 0xC3, 0x00, 1, 9, 0xFF, 0xFF, 0x7F, 2, 7, 7, 60, 1, 5}

func TestUnknownFieldsSurvive(t *testing.T) {
	for name, r := range wireRows() {
		r.Ext = nil
		plain := AppendRowFields(nil, &r)
		// Before, between and after the known fields: they are sent again after
		// these, in their order.
		cut := 2 + len(r.Job.ID)
		var mixed []byte
		mixed = append(mixed, unknown[:2]...)
		mixed = append(mixed, plain[:cut]...)
		mixed = append(mixed, unknown[2:7]...)
		mixed = append(mixed, plain[cut:]...)
		mixed = append(mixed, unknown[7:]...)
		got, err := DecodeRow(mixed)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if want := slices.Concat(plain, unknown); !bytes.Equal(AppendRowFields(nil, &got), want) {
			t.Errorf("%s: encoded again\n%x, want\n%x", name, AppendRowFields(nil, &got), want)
		}
		if got.Job != r.Job || !bytes.Equal(got.Ext, unknown) {
			t.Errorf("%s: got %+v, Ext %x, want %+v, Ext %x", name, got.Job, got.Ext, r.Job, unknown)
		}
		clear(mixed)
		if !bytes.Equal(got.Ext, unknown) {
			t.Errorf("%s: Ext changed with the payload", name)
		}
	}
	later := []byte{200, 1, 2, 1, 2} // of key 200
	hello, end := wireHello(), End{At: 1, SeenHead: 2}
	for kind, frame := range map[byte][]byte{KindHello: AppendHello(nil, &hello), KindEnd: AppendEnd(nil, &end)} {
		_, payload := oneFrame(t, frame)
		if _, again, err := decodeAny(kind, append(payload, later...)); err != nil || !bytes.Equal(again, frame) {
			t.Errorf("kind %d with an unknown field: %x, %v, want it skipped", kind, again, err)
		}
	}
}

func TestFirstOfAFieldCounts(t *testing.T) {
	r := wireRows()["row_open"]
	payload := AppendRowFields(nil, &r)
	payload = append(appendUint(payload, rowPriority, 3), rowHome, 1, 'x')
	if got, err := DecodeRow(payload); err != nil || !same(got, r) {
		t.Errorf("got %+v, %v, want %+v", got, err, r)
	}
}

func TestFrameReader(t *testing.T) {
	var stream []byte
	sizes := []int{0, 1, 300, 64<<10 - headerBytes, 64 << 10, 100_000, 3, maxFrame, 7, maxFrame}
	for i, n := range sizes {
		var start int
		stream, start = beginFrame(stream, byte(i+1))
		stream = append(stream, bytes.Repeat([]byte{byte(i)}, n)...)
		stream = endFrame(stream, start)
	}
	for name, r := range map[string]io.Reader{
		"whole":     bytes.NewReader(stream),
		"dribbling": io.MultiReader(bytes.NewReader(stream[:1]), &dribble{b: stream[1:], rng: rand.New(rand.NewPCG(5, 6))}),
	} {
		f := NewFrameReader(r)
		for i, n := range sizes {
			kind, payload, err := f.Next()
			if err != nil || kind != byte(i+1) || !bytes.Equal(payload, bytes.Repeat([]byte{byte(i)}, n)) {
				t.Fatalf("%s: frame %d: kind %d, %d bytes, %v, want kind %d, %d bytes", name, i, kind, len(payload), err, i+1, n)
			}
		}
		if _, _, err := f.Next(); err != io.EOF {
			t.Errorf("%s: next at the end: %v, want %v", name, err, io.EOF)
		}
	}
}

// dribble reads a few bytes at a time.
type dribble struct {
	b   []byte
	rng *rand.Rand
}

func (d *dribble) Read(p []byte) (int, error) {
	if len(d.b) == 0 {
		return 0, io.EOF
	}
	n := copy(p[:min(len(p), 1+d.rng.IntN(5000))], d.b)
	d.b = d.b[n:]
	return n, nil
}

func TestRequestRoundTrip(t *testing.T) {
	full := Request{Identity: wireIdentity(), Complete: true, Now: wireEpoch, Unlisted: true,
		Cursor: jobs.Cursor{Boot: wireID(0x30), At: 20, SeenHead: 30, BackAt: 1, BackTo: 9},
		Wait:   time.Second, Rows: 500, Bytes: 1 << 19}
	first := Request{Identity: wireIdentity(), Rows: MaxChunkRows, Bytes: MaxChunkBytes}
	for _, want := range []Request{full, first} {
		v, err := url.ParseQuery(EncodeRequest(want).Encode())
		if err != nil {
			t.Fatal(err)
		}
		v.Set("added_later", "1")
		if got, err := DecodeRequest(v); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v, want %+v", got, err, want)
		}
	}
	greedy := full
	greedy.Wait, greedy.Rows, greedy.Bytes = time.Hour, 1<<40, 1<<40
	got, err := DecodeRequest(EncodeRequest(greedy))
	if err != nil || got.Wait != MaxPark || got.Rows != MaxChunkRows || got.Bytes != MaxChunkBytes {
		t.Errorf("greedy: wait %v, rows %d, bytes %d, %v, want %v, %d, %d", got.Wait, got.Rows, got.Bytes, err, MaxPark, MaxChunkRows, MaxChunkBytes)
	}
	late := full
	late.Wait, late.Now = -time.Second, time.Unix(-5, 0)
	if got, err := DecodeRequest(EncodeRequest(late)); err != nil || got.Wait != 0 || !got.Now.IsZero() {
		t.Errorf("wait -1 s, a clock before 1970: wait %v, now %v, %v, want none", got.Wait, got.Now, err)
	}
	for name, values := range map[string][]string{
		paramNode:       {"", strings.Repeat("n", 64)},
		paramCluster:    {strings.Repeat("n", 253)},
		paramStore:      {"", "1234", strings.Repeat("g", 32), strings.Repeat("0", 32)},
		paramSenderBoot: {"", "1234", strings.Repeat("g", 32), strings.Repeat("0", 32)},
		paramProto:      {"", "1", "-", "1-", "-1", "0-1", "2-1", "1-2-3", "1--2", "+1-2", "1-99999999999"},
		paramSchema:     {"", "-1", "x", "99999999999"},
		paramComplete:   {"", "true", "2", "-1"},
		paramNow:        {"", "-1", "9223372036854775807"},
		paramBoot:       {"", "zz"},
		paramAt:         {"", "-1", "+1", " 1", "0x1", "1e3", "31", "18446744073709551616"},
		paramSeenHead:   {"", "-1"},
		paramBackAt:     {"", "-1", "10"},
		paramBackTo:     {"", "-1", "31"},
		paramUnlisted:   {"", "yes"},
		paramWait:       {"", "-1", "1s"},
		paramRows:       {"", "-1"},
		paramBytes:      {"", "-1"},
	} {
		bad := [][]string{{"1", "1"}}
		for _, s := range values {
			bad = append(bad, []string{s})
		}
		for _, b := range bad {
			v := EncodeRequest(full)
			v[name] = b
			if q, err := DecodeRequest(v); err == nil || !strings.HasPrefix(err.Error(), "parameter "+name+": ") {
				t.Errorf("%s=%.70q: %+v, %v, want an error that names it", name, b, q, err)
			}
		}
	}
	for _, name := range []string{paramNode, paramStore, paramSenderBoot, paramProto} {
		v := EncodeRequest(full)
		v.Del(name)
		if _, err := DecodeRequest(v); err == nil || !strings.HasPrefix(err.Error(), "parameter "+name+": ") {
			t.Errorf("without %s: %v, want an error that names it", name, err)
		}
	}
}

func TestBodies(t *testing.T) {
	want := FloorRequest{Identity: wireIdentity(), Floor: wireEpoch, Head: 1<<62 + 1}
	b := EncodeFloorRequest(want)
	if got, err := DecodeFloorRequest(bytes.NewReader(b)); err != nil || got != want {
		t.Errorf("%s: got %+v, %v, want %+v", b, got, err, want)
	}
	reply := FloorReply(want)
	if got, err := DecodeFloorReply(bytes.NewReader(EncodeFloorReply(reply))); err != nil || got != reply {
		t.Errorf("got %+v, %v, want %+v", got, err, reply)
	}
	refusal := &Refusal{Code: RefusedSameStore, Detail: "of \"a\" and <b>"}
	if got, err := DecodeRefusal(bytes.NewReader(EncodeRefusal(refusal))); err != nil || *got != *refusal {
		t.Errorf("got %+v, %v, want %+v", got, err, refusal)
	}
	for _, tc := range []struct{ old, new, want string }{
		{`{`, `{"added_later":[1],`, ""},
		{`"head":4611686018427387905`, `"head":-1`, "head"},
		{`"head":4611686018427387905`, `"head":1.5`, "head"},
		{`"head":4611686018427387905`, `"head":1e30`, "head"},
		{`"floor":`, `"floor":-`, "floor"},
		{`"floor":`, `"floor":999`, "floor"},
		{`"schema":`, `"schema":-`, "schema"},
		{`"proto_min":1`, `"proto_min":0`, "proto"},
		{`"proto_max":2`, `"proto_max":0`, "proto"},
		{`"store":"10`, `"store":"1`, "store"},
		{`"store":"10`, `"store":"xx`, "store"},
		{`"boot":"20`, `"boot":"`, "boot"},
		{`"node":"a"`, `"node":""`, "node"},
		{`"node":"a"`, `"node":7`, "node"},
		{`}`, ``, "body"},
		{`}`, `}}`, "body"},
		{`{`, strings.Repeat(" ", MaxBody) + `{`, "too long"},
	} {
		s := strings.Replace(string(b), tc.old, tc.new, 1)
		if s == string(b) {
			t.Fatalf("%s is not in %s", tc.old, b)
		}
		got, err := DecodeFloorRequest(strings.NewReader(s))
		switch {
		case tc.want == "" && (err != nil || got != want):
			t.Errorf("%.300s: got %+v, %v, want %+v", s, got, err, want)
		case tc.want != "" && (err == nil || !strings.Contains(err.Error(), tc.want)):
			t.Errorf("%.300s: %v, want an error with %q", s, err, tc.want)
		}
	}
	for _, s := range []string{"", "{}", "null", "<html>502", `{"code":""}`, `{"code":1}`, "[]"} {
		if got, err := DecodeRefusal(strings.NewReader(s)); err == nil {
			t.Errorf("refusal %q: got %+v, want an error", s, got)
		}
	}
}

func TestCopies(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 8))
	for range 500 {
		var rows, fit []jobs.Row
		for range rng.IntN(40) {
			r := randomRow(rng)
			rows = append(rows, r)
			if packetBytes+2+len(AppendRowFields(nil, &r)) <= MaxPacket {
				fit = append(fit, r)
			}
		}
		var got []jobs.Row
		for rest := rows; len(rest) > 0; {
			out, taken := AppendCopies([]byte("before"), wireID(3), rest, MaxPacket)
			packet, ok := bytes.CutPrefix(out, []byte("before"))
			if !ok || taken < 1 || taken > len(rest) || len(packet) > MaxPacket {
				t.Fatalf("packet of %d bytes, %d of %d rows taken", len(packet), taken, len(rest))
			}
			rest = rest[taken:]
			if len(packet) == 0 {
				continue
			}
			boot, some, err := DecodeCopies(packet)
			if err != nil || boot != wireID(3) || len(some) > taken {
				t.Fatalf("%x: boot %s, %d rows of %d, %v", packet, boot, len(some), taken, err)
			}
			got = append(got, some...)
		}
		if !slices.EqualFunc(got, fit, same) {
			t.Fatalf("%d rows came, want %d of %d", len(got), len(fit), len(rows))
		}
	}
	if out, taken := AppendCopies(nil, wireID(3), nil, MaxPacket); len(out) != 0 || taken != 0 {
		t.Errorf("of no rows: %x, %d taken, want nothing", out, taken)
	}
	empty, start := beginPacket(nil, PacketCopies, wireID(3))
	if _, rows, err := DecodeCopies(endPacket(empty, start)); err == nil {
		t.Errorf("a packet of no rows: %v, want an error", rows)
	}
	r := wireRows()["row_open"]
	packet, _ := AppendCopies(nil, jobs.ID{}, []jobs.Row{r}, MaxPacket)
	if _, rows, err := DecodeCopies(packet); err == nil {
		t.Errorf("a packet of no boot: %v, want an error", rows)
	}
	r.Job.Origin = ""
	packet, _ = AppendCopies(nil, wireID(3), []jobs.Row{wireRows()["row_open"], r}, MaxPacket)
	if _, rows, err := DecodeCopies(packet); err == nil || !strings.Contains(err.Error(), "row 1: row: origin") || rows != nil {
		t.Errorf("a packet with a bad row: %v, %v, want an error that names it", rows, err)
	}
}

func TestHint(t *testing.T) {
	for _, want := range []Hint{{Boot: wireID(1)}, {wireID(2), 1, 2, 3}, {wireID(3), math.MaxInt64, math.MaxInt64, math.MaxInt64}} {
		b := AppendHint(nil, want.Boot, want.Head, want.Waiting, want.FreeWorkers)
		if got, err := DecodeHint(b); err != nil || got != want || len(b) > maxHint {
			t.Errorf("%d bytes: got %+v, %v, want %+v in at most %d", len(b), got, err, want, maxHint)
		}
		later := endPacket(append(b, 5), 0)
		if got, err := DecodeHint(later); err != nil || got != want {
			t.Errorf("with a number more: got %+v, %v, want %+v", got, err, want)
		}
	}
	if got, err := DecodeHint(AppendHint(nil, wireID(1), 1, -1, -1)); err != nil || got != (Hint{Boot: wireID(1), Head: 1}) {
		t.Errorf("negative counts: got %+v, %v, want none", got, err)
	}
	if got, err := DecodeHint(endPacket(append(AppendHint(nil, wireID(1), 1, 1, 1), make([]byte, maxHint)...), 0)); err == nil {
		t.Errorf("a long hint: got %+v, want an error", got)
	}
}

func TestNoGarbage(t *testing.T) {
	r := wireRows()["row_completed"]
	b := AppendRow(nil, &r)
	payload := b[headerBytes:]
	var d RowDecoder
	if n := testing.AllocsPerRun(100, func() { b = AppendRow(b[:0], &r) }); n != 0 {
		t.Errorf("appendRow allocates %v times, want 0", n)
	}
	if n := testing.AllocsPerRun(100, func() {
		if _, err := d.Decode(payload); err != nil {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("decode of a row allocates %v times, want 0", n)
	}
	src := bytes.NewReader(nil)
	f := NewFrameReader(src)
	if n := testing.AllocsPerRun(100, func() {
		src.Reset(b)
		if _, _, err := f.Next(); err != nil {
			t.Fatal(err)
		}
	}); n != 0 {
		t.Errorf("next allocates %v times, want 0", n)
	}
}

func BenchmarkRow(b *testing.B) {
	for _, name := range []string{"row_open", "row_checkpoint", "row_completed"} {
		r := wireRows()[name]
		frame := AppendRow(nil, &r)
		b.Run("encode/"+name, func(b *testing.B) {
			b.SetBytes(int64(len(frame)))
			b.ReportAllocs()
			var buf []byte
			for b.Loop() {
				buf = AppendRow(buf[:0], &r)
			}
		})
		b.Run("decode/"+name, func(b *testing.B) { // a stream of frames, checksum and checks included
			b.SetBytes(int64(len(frame)))
			b.ReportAllocs()
			f := NewFrameReader(&repeat{b: bytes.Repeat(frame, 1000)})
			var d RowDecoder
			for b.Loop() {
				_, payload, err := f.Next()
				if err != nil {
					b.Fatal(err)
				}
				if _, err := d.Decode(payload); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// repeat reads b repeatedly.
type repeat struct {
	b  []byte
	at int
}

func (r *repeat) Read(p []byte) (int, error) {
	n := copy(p, r.b[r.at:])
	r.at = (r.at + n) % len(r.b)
	return n, nil
}
