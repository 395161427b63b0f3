package output

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"
)

func TestPrinter_keepsOrderBeyondItsMemory(t *testing.T) {
	var got, want bytes.Buffer
	p := &Printer{Stdout: &got, Stderr: &got, KeepOrder: true, Dir: t.TempDir()}
	const jobs = 12
	text := func(n int) string { return strings.Repeat(string(rune('a'+n)), maxWaitingMemory/8) }
	var logged []int
	for _, i := range append(rand.New(rand.NewPCG(1, 2)).Perm(jobs-1), -1) { // the first job ends last
		n := i + 2
		stdout, _ := p.Stream(n, "")
		fmt.Fprintf(stdout, "job %d\nrest", n)
		err := p.Print(Job{N: n, Stderr: strings.NewReader(text(n)), Then: func() error { logged = append(logged, n); return nil }})
		if err != nil || n > 1 && got.Len()+len(logged) > 0 {
			t.Fatalf("job %d: printed %d bytes before job 1, error %v", n, got.Len(), err)
		}
	}
	for n := 1; n <= jobs; n++ {
		fmt.Fprintf(&want, "job %d\nrest%s", n, text(n))
	}
	if err := p.Close(); err != nil || p.overflow == nil || !bytes.Equal(got.Bytes(), want.Bytes()) || len(logged) != jobs {
		t.Errorf("got %d bytes and jobs %v, want %d bytes; error %v", got.Len(), logged, want.Len(), err)
	}
}

func TestTagLines(t *testing.T) {
	for in, want := range map[string]string{"": "", "a": "T a", "a\n": "T a\n", "a\n\nb\rc": "T a\nT \nT b\rT c"} {
		if got, err := io.ReadAll(iotest.OneByteReader(TagLines(strings.NewReader(in), "T "))); string(got) != want || err != nil {
			t.Errorf("%q: got %q and %v, want %q", in, got, err, want)
		}
	}
}
