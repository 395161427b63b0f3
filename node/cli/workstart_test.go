package cli

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"workmanager/jobs/command"
)

func TestExplainStart(t *testing.T) {
	c := command.Command{Path: "/job/tool", Args: []string{"tool"}, Dir: t.TempDir(), Sandbox: &command.Sandbox{}}
	if err := os.WriteFile(filepath.Join(c.Dir, "tool"), []byte("\x7fELF"+strings.Repeat("\x00", 14)+"\xf3\x00"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := explainStart(c, syscall.ENOEXEC); !strings.Contains(err.Error(), "tool is built for riscv") {
		t.Error(err)
	}
}
