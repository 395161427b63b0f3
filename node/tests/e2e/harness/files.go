//go:build linux

package harness

import (
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
)

// WriteExecutable writes a program while no process starts. A child would share the open
// file until its exec, and running the program meanwhile fails with ETXTBSY.
func WriteExecutable(name string, data []byte) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(name, data, 0o755)
}

// ReadText returns the content of the file at the joined path.
func ReadText(t *testing.T, path ...string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// CodeBlock is what stands in a page to be run, with the comment before it.
var CodeBlock = regexp.MustCompile("(?s)(<!-- not run: ([^>]*) -->\n+)?```sh\n(.*?)```")

// WriteText writes text to a file.
func WriteText(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
