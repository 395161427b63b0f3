package runner

import (
	"io"
	"strings"
	"testing"
)

func TestStdoutExcerpt_escapesTheJobName(t *testing.T) {
	for _, tail := range []string{"text", "\x00\x8b"} {
		got, err := io.ReadAll(io.MultiReader(stdoutExcerpt("a\x1b[2J.txt", []byte(tail), 100)...))
		if err != nil || !strings.Contains(string(got), "2J.txt") || strings.Contains(string(got), "\x1b") {
			t.Errorf("after %q: got %q and %v", tail, got, err)
		}
	}
}
