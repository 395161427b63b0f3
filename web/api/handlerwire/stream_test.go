package handlerwire

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"

	"workmanager/jobs"
)

type message struct {
	Frame
	body string
}

// readAll returns the complete frames of r, and the error that ends them.
func readAll(r io.Reader) ([]message, error) {
	var all []message
	for in := NewReader(r); ; {
		f, err := in.Next()
		if err != nil {
			return all, err
		}
		body, err := io.ReadAll(in)
		if err != nil {
			return all, err
		}
		all = append(all, message{f, string(body)})
	}
}

func randomMessage(rng *rand.Rand) message {
	text := func() string {
		pieces := []string{"a", "\n", "é", `"`, "\x00", "{\"type\":\"done\"}\n"}
		return strings.Repeat(pieces[rng.IntN(len(pieces))], rng.IntN(1<<rng.IntN(15)))
	}
	frames := []Frame{
		{Type: Hello, Protocol: Protocol, Kinds: []string{text()}, Concurrency: rng.IntN(4)},
		{Type: Job, JobInfo: &JobInfo{Name: text(), Args: []jobs.Arg{jobs.Arg(text()), "\xff"}, Timeout: rng.Float64()}},
		{Type: Cancel, Reason: text()},
		{Type: Progress, Done: rng.Float64()},
		{Type: Done, MediaType: text()},
		{Type: Fail, Error: text(), Final: true, RetryAfter: new(float64(rng.IntN(2)))},
		{Type: Snooze, Delay: rng.Float64()},
	}
	m := message{frames[rng.IntN(len(frames))], text()}
	m.Seq, m.Bytes = rng.Int64(), int64(len(m.body))
	return m
}

func TestReader_returnsWhatWasWrittenAndSkipsTheUnknown(t *testing.T) {
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var stream bytes.Buffer
		var want []message
		ends := map[int]bool{0: true}
		for range 1 + rng.IntN(5) {
			m := randomMessage(rng)
			if rng.IntN(3) == 0 {
				fmt.Fprintf(&stream, `{"type":"new","seq":[],"bytes":%d}`+"\n%s", m.Bytes, m.body)
			} else if err := NewWriter(&stream).Write(m.Frame, strings.NewReader(m.body)); err != nil {
				t.Fatal(err)
			} else {
				want = append(want, m)
			}
			ends[stream.Len()] = true
		}
		got, err := readAll(iotest.HalfReader(bytes.NewReader(stream.Bytes())))
		if err != io.EOF || !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d: read %d of %d frames, or other ones: %v", seed, len(got), len(want), err)
		}
		cut := rng.IntN(stream.Len())
		if _, err := readAll(bytes.NewReader(stream.Bytes()[:cut])); !ends[cut] && err != io.ErrUnexpectedEOF {
			t.Fatalf("seed %d: a stream cut within a frame gives %v", seed, err)
		}
	}
}

func TestReader_ignoresUnknownFieldsAndUnreadBodies(t *testing.T) {
	in := NewReader(strings.NewReader(`{"type":"done","new":{},"bytes":2}` + "\nab" + `{"type":"snooze","seq":2}` + "\n"))
	if _, err := in.Next(); err != nil {
		t.Fatal(err)
	}
	if f, err := in.Next(); err != nil || f.Seq != 2 {
		t.Errorf("got %+v, %v", f, err)
	}
}

func TestReader_rejectsMalformedFrames(t *testing.T) {
	for _, line := range []string{
		"", "hello", "null", "[]", "{}", `{"type":1}`, `{"type":"done"} x`, `{"type":"done","seq":"1"}`, `{"type":"job"}`,
		`{"type":"done","bytes":-1}`, `{"type":"new","bytes":1.5}`, `{"type":"done"}` + strings.Repeat(" ", MaxLine),
	} {
		if _, err := NewReader(strings.NewReader(line + "\n")).Next(); !errors.Is(err, ErrMalformed) {
			t.Errorf("%.40q: got %v", line, err)
		}
	}
}

func TestWriter_refusesALongLine(t *testing.T) {
	var out bytes.Buffer
	if err := NewWriter(&out).Write(Frame{Type: Fail, Error: strings.Repeat("a", MaxLine)}, nil); err == nil || out.Len() > 0 {
		t.Errorf("wrote %d bytes: %v", out.Len(), err)
	}
}

func FuzzReader(f *testing.F) {
	f.Add(`{"type":"job","seq":1,"args":[{"base64":"/w=="}],"bytes":1}` + "\nx" + `{"type":"new","bytes":1}` + "\n\n")
	f.Fuzz(func(t *testing.T, stream string) {
		got, err := readAll(strings.NewReader(stream))
		if err != io.EOF && err != io.ErrUnexpectedEOF && !errors.Is(err, ErrMalformed) {
			t.Fatalf("unexpected error: %v", err)
		}
		for _, m := range got {
			if !m.Type.isKnown() || int64(len(m.body)) != m.Bytes {
				t.Fatalf("accepted %+v", m)
			}
		}
	})
}
