package input

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestList_regularStdinIsRepeatableAndEndsUpConsumed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "list")
	if err := os.WriteFile(path, []byte("a\nb\nc\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.Seek(2, io.SeekStart); err != nil {
		t.Fatal(err)
	}
	list := &List{Paths: []string{Stdin}, Stdin: f}
	for pass := range 2 {
		var names []string
		for r, err := range list.Records(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
			names = append(names, r.Name())
		}
		if !slices.Equal(names, []string{"b", "c"}) {
			t.Errorf("pass %d: got %q, want b and c", pass, names)
		}
	}
	if rest, _ := io.ReadAll(f); len(rest) > 0 {
		t.Errorf("a later reader gets %q", rest)
	}
}
