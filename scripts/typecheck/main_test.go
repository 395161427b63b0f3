package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func TestRun_findsASystemCallThatThePlatformLacks(t *testing.T) {
	t.Chdir(t.TempDir())
	err := os.CopyFS(".", fstest.MapFS{
		"go.mod":     {Data: []byte("module m\n\ngo 1.26\n")},
		"main.go":    {Data: []byte(`package main; import "m/lib"; func main() { lib.F() }`)},
		"lib/lib.go": {Data: []byte(`package lib; import "syscall"; func F() { syscall.Dup2(1, 2) }`)},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := run("linux", "amd64"); err != nil {
		t.Errorf("amd64: %v", err)
	}
	if err := run("linux", "arm64"); err == nil || !strings.Contains(err.Error(), "undefined: syscall.Dup2") {
		t.Errorf("arm64: got %v, want undefined: syscall.Dup2", err)
	}
}
