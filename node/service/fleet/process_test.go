package fleet

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestProcessCloud_boundsTheLogAndKeepsItsEnd(t *testing.T) {
	dir := t.TempDir()
	c, err := newProcessCloud(Config{}, &Deps{DataDir: dir, Now: time.Now, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer c.End() //nolint:errcheck // no worker was started
	if err := c.out.Truncate(2 * maxProcessLog); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"before\n", "after\n"} {
		if _, err := c.out.WriteString(line); err != nil {
			t.Fatal(err)
		}
		c.rotateLog()
	}
	old, _ := os.ReadFile(filepath.Join(dir, oldProcessLog)) // checked by its content
	if len(old) != maxProcessLog || !bytes.HasSuffix(old, []byte("before\n")) {
		t.Errorf("%s has %d bytes, or lacks the last line", oldProcessLog, len(old))
	}
	if log, err := os.ReadFile(filepath.Join(dir, processLog)); string(log) != "after\n" {
		t.Errorf("%s: %.20q, %v", processLog, log, err)
	}
}
