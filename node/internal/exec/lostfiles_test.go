package exec

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"workmanager/jobs"
)

func TestLostFiles_surviveInBoundedStderr(t *testing.T) {
	names := []string{"a b", "new\nline", "dir/"}
	if stderr, got := CutLostFiles(AppendLostFiles([]byte("log"), names)); string(stderr) != "log" || !slices.Equal(got, names) {
		t.Errorf("got %q and %q", stderr, got)
	}
	for _, name := range []string{"short", strings.Repeat("\x01", 4000)} {
		stored := AppendLostFiles(bytes.Repeat([]byte("x"), jobs.MaxStderrBytes), slices.Repeat([]string{name}, 1000))
		_, got := CutLostFiles(stored)
		if n := len(got) - 1; len(stored) > jobs.MaxStderrBytes || n < 0 || n > maxLostFiles || got[n] != fmt.Sprintf("(%d more)", 1000-n) {
			t.Errorf("%d bytes with %d names", len(stored), len(got))
		}
	}
}
