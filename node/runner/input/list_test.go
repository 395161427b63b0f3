package input

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"unicode/utf16"
)

func read(ctx context.Context, s Source) (names []string, _ error) {
	for r, err := range s.Records(ctx) {
		if err != nil {
			return names, err
		}
		if names = append(names, r.Name()); r.N != len(names) {
			return names, errors.New("the records are not numbered from 1")
		}
	}
	return names, nil
}

func stream(text string, nul bool) *List {
	return &List{Paths: []string{Stdin}, Stdin: strings.NewReader(text), NUL: nul}
}

func TestList(t *testing.T) {
	for _, tc := range []struct {
		text      string
		nul       bool
		want, err string
	}{
		{text: "a\n\nb c", want: "a|b c"},
		{text: "a\rb\rc\n", want: "a|b|c"},
		{text: "a\rb\nc\n", want: "a\rb|c"},
		{text: "\xFF\xFEa\x00\n\x00b\x00\r\x00\n\x00", want: "a|b"},
		{text: ".\x00./a\x00./b\x00", err: "use -0"},
		{text: "a\x00b\x00c\x00", err: "use -0"},
		{text: "a\nb\x00\n", want: "a", err: "line 2 contains a NUL byte"},
		{text: ".\x00a\nb\r\x00\x00c", nul: true, want: ".|a\nb\r|c"},
		{text: "a\nb\n", nul: true, err: "remove -0"},
	} {
		got, err := read(t.Context(), stream(tc.text, tc.nul))
		if strings.Join(got, "|") != tc.want || (err != nil) != (tc.err != "") || err != nil && !strings.Contains(err.Error(), tc.err) {
			t.Errorf("%q: got %q and %v, want %q and %q", tc.text, got, err, tc.want, tc.err)
		}
	}
}

func TestList_encodingAndLineEndingDoNotMatter(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	alphabet := []rune("ab \t\"ü東😀")
	for range 500 {
		want := make([]string, 1+rng.IntN(5))
		for i := range want {
			for range 1 + rng.IntN(6) {
				want[i] += string(alphabet[rng.IntN(len(alphabet))])
			}
		}
		ending := []string{"\n", "\r\n", "\r"}[rng.IntN(3)]
		text := strings.Join(want, ending) + strings.Repeat(ending, rng.IntN(2))
		if encoding := rng.IntN(4); encoding == 1 {
			text = "\uFEFF" + text
		} else if encoding > 1 {
			var raw []byte
			for _, u := range utf16.Encode([]rune("\uFEFF" + text)) {
				pair := []byte{byte(u), byte(u >> 8), byte(u)}
				raw = append(raw, pair[encoding-2:encoding]...)
			}
			text = string(raw)
		}
		if got, err := read(t.Context(), stream(text, false)); err != nil || !slices.Equal(got, want) {
			t.Fatalf("%q: got %q and %v, want %q", text, got, err, want)
		}
	}
}

func TestList_regularFilesAreRepeatable(t *testing.T) {
	path := filepath.Join(t.TempDir(), "list")
	if err := os.WriteFile(path, []byte("a\nb\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	stdin, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer stdin.Close()
	if _, err := stdin.Seek(2, io.SeekStart); err != nil { // as after the shell has read a header
		t.Fatal(err)
	}
	l := &List{Paths: []string{path, Stdin}, Stdin: stdin}
	for range 2 {
		if got, err := read(t.Context(), l); err != nil || !l.IsRepeatable() || !slices.Equal(got, []string{"a", "b", "b"}) {
			t.Errorf("got %q and %v", got, err)
		}
	}
	if stream("", false).IsRepeatable() {
		t.Error("a stream is repeatable")
	}
}

func TestList_endsWithItsContext(t *testing.T) {
	r, w := io.Pipe()
	defer w.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := read(ctx, &List{Paths: []string{Stdin}, Stdin: r}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func FuzzList(f *testing.F) {
	f.Add("a\r\nb", false)
	f.Add("\xFF\xFEa\x00", true)
	f.Fuzz(func(t *testing.T, text string, nul bool) {
		names, _ := read(t.Context(), stream(text, nul)) // the records before an error count too
		for _, name := range names {
			if name == "" || strings.Contains(name, "\x00") || !nul && strings.Contains(name, "\n") {
				t.Errorf("got the record %q", name)
			}
		}
	})
}

func TestReadAhead_findsTheEndOfShortStreamsOnly(t *testing.T) {
	for lines, want := range map[int]int{25: 25, 3 * readAheadUnits: 0} {
		synctest.Test(t, func(t *testing.T) {
			total := 0
			for range ReadAhead(stream(strings.Repeat("a\n", lines), false), func(n int) { total = n }).Records(t.Context()) {
				synctest.Wait()
				break
			}
			if total != want {
				t.Errorf("%d lines: the total at the first is %d, want %d", lines, total, want)
			}
		})
	}
	if got, err := read(t.Context(), ReadAhead(stream("a\nb\n\x00", false), nil)); err == nil || len(got) != 2 {
		t.Errorf("got %q and %v, want two records and an error", got, err)
	}
}
