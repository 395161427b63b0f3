package run

import (
	"errors"
	"io"
	"os"
	"testing"
)

func TestReportFile_failedWriteKeepsOldReport(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("r.html", []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := newReportFile("r.html", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = f.write(func(w io.Writer) error {
		_, _ = w.Write(make([]byte, 1<<16)) // more than the buffer
		return io.ErrShortWrite
	})
	text, _ := os.ReadFile("r.html")
	if left, _ := os.ReadDir("."); err == nil || string(text) != "old" || len(left) != 1 {
		t.Errorf("error %v, content %.10q, files %v", err, text, left)
	}
}

func TestReportFile_keepsOutputOfTheRun(t *testing.T) {
	t.Chdir(t.TempDir())
	f, err := newReportFile("a.html", nil, nil)
	if err = errors.Join(err, os.WriteFile("a.html", []byte("output"), 0o600)); err != nil {
		t.Fatal(err)
	}
	err = f.write(func(io.Writer) error { return nil })
	if text, _ := os.ReadFile("a.html"); err == nil || string(text) != "output" {
		t.Errorf("error %v, content %q", err, text)
	}
}

func TestRedactor_removesValuesAndTheirParts(t *testing.T) {
	t.Setenv("TOKEN", "sk-0123456789abcdef")
	t.Setenv("KEY", "first line of key\nQ0FGRQ\n")
	t.Setenv("DEBUG", "1")
	r := newRedactor([]string{"TOKEN", "KEY", "DEBUG", "UNSET_VARIABLE"})
	for text, want := range map[string]string{
		"exit 1: bad sk-0123456789abcdef!": "exit 1: bad [redacted]!",
		"sk-0123456…":                      "[redacted]…",
		"Q0FGRQ or Q0FGRQ":                 "[redacted] or [redacted]",
		"file1.txt":                        "file1.txt",
	} {
		if got := r.redact(text); got != want {
			t.Errorf("redact(%q) = %q, want %q", text, got, want)
		}
	}
}
