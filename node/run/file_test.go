package run

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// TestWriteFile_together: runs with one key write one output at once, and it is always whole.
func TestWriteFile_together(t *testing.T) {
	name, want := filepath.Join(t.TempDir(), "out"), strings.Repeat("x", 100_000)
	var runs sync.WaitGroup
	for range 4 {
		runs.Go(func() {
			for range 5 {
				if err := writeFile(anywhere{}, name, "key", strings.NewReader(want)); err != nil {
					t.Error(err)
				}
				if got, err := os.ReadFile(name); err != nil || string(got) != want {
					t.Errorf("got %d bytes (%v), want %d", len(got), err, len(want))
				}
			}
		})
	}
	runs.Wait()
}
