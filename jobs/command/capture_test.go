package command

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// capture runs a shell script and returns its stdout.
func capture(t *testing.T, r *Runner, script string, max int64) (Captured, string, error) {
	t.Helper()
	shell, err := exec.LookPath("sh")
	if err != nil {
		t.Skip("sh not found")
	}
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	got, err := r.Capture(t.Context(), Command{Path: shell, Args: []string{"sh", "-c", script}, Env: []string{"PATH=" + os.Getenv("PATH")}, Stdin: null}, Limits{Output: max, Stderr: 100, TempDir: t.TempDir()})
	if err != nil {
		return got, "", err
	}
	defer got.Output.Close()
	out, err := io.ReadAll(got.Output)
	if err != nil || int64(len(out)) != got.Output.Size() {
		t.Fatalf("read %d of %d bytes: %v", len(out), got.Output.Size(), err)
	}
	return got, string(out), nil
}

func TestCapture_closedOutputCannotBeRead(t *testing.T) {
	var r Runner
	defer r.Close()
	for _, word := range []string{"a", "b"} {
		got, out, err := capture(t, &r, "yes "+word+" | head -c 200000", MemoryBytes)
		if err != nil || out != strings.Repeat(word+"\n", 100_000) {
			t.Fatalf("lines of %s: got %d other bytes, %v", word, len(out), err)
		}
		if _, err := got.Output.ReadAt(make([]byte, 1), 0); !errors.Is(err, os.ErrClosed) {
			t.Errorf("a read after Close: got %v, want %v", err, os.ErrClosed)
		}
	}
}

func TestCapture(t *testing.T) {
	var r Runner
	defer r.Close()
	got, out, err := capture(t, &r, "echo out; echo first >&2; echo '  No space left' >&2; echo >&2; exit 3", 1000)
	if err != nil || out != "out\n" || got.Exit.Failure() != "exit 3" || LastLine(got.Stderr) != "No space left" {
		t.Errorf("got %+v, %q, %v", got, out, err)
	}
	const flood = "yes | head -c 100000000" // bounded, so that a broken limit cannot fill the disk
	if _, _, err := capture(t, &r, flood+" >&2 & "+flood+"; sleep 600", 1000); !errors.Is(err, ErrTooLarge) {
		t.Errorf("an endless output: %v", err)
	}
	if _, out, err := capture(t, &r, "head -c 1000 /dev/zero", 1000); err != nil || len(out) != 1000 {
		t.Errorf("an output of the limit: %d bytes, %v", len(out), err)
	}
	got, _, err = capture(t, &r, "yes word | head -c 100000 >&2; exec >&-; sleep 0.05; exit 1", 1000)
	if err != nil || len(got.Stderr) != 100 || got.Exit.Code != 1 {
		t.Errorf("a long stderr, and no stdout: %d bytes, %+v, %v", len(got.Stderr), got.Exit, err)
	}
}

func TestReadOutput_fullReadsAtBufferBoundaries(t *testing.T) {
	for _, size := range []int64{smallOutputBytes, MemoryBytes, MemoryBytes + 1, 3 * MemoryBytes} {
		f, err := os.CreateTemp(t.TempDir(), "")
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if err := f.Truncate(size); err != nil {
			t.Fatal(err)
		}
		out, err := ReadOutput(&pipe{read: int(f.Fd()), file: f}, nil, nil, t.TempDir(), size)
		if err != nil {
			t.Fatal(err)
		}
		if n, err := io.Copy(io.Discard, out); err != nil || n != size || (out.Bytes != nil) != (size <= MemoryBytes) {
			t.Errorf("%d of %d bytes, %d in memory: %v", n, size, len(out.Bytes), err)
		}
		_ = out.Close() // it was only read
	}
}

func TestLastLine(t *testing.T) {
	for text, want := range map[string]string{
		"": "", "\n\n": "", "one": "one", "one\ntwo\r\n": "two", "10%\r50%\r": "50%", " \t x \n \n": "x ",
		strings.Repeat("é", 400): strings.Repeat("é", 150),
	} {
		if got := LastLine([]byte(text)); got != want {
			t.Errorf("LastLine(%.20q) = %q, want %q", text, got, want)
		}
	}
}

func TestCapture_smallOutputAfterLargeOneHoldsNoBuffer(t *testing.T) {
	var r Runner
	defer r.Close()
	for _, lines := range []int{0, 5, smallOutputBytes / 2, MemoryBytes / 2, MemoryBytes} {
		r.expectsLargeOutput.Store(true)
		got, out, err := capture(t, &r, fmt.Sprintf("yes | head -c %d", 2*lines), 2*MemoryBytes)
		if err != nil || out != strings.Repeat("y\n", lines) {
			t.Fatalf("%d lines: got %d bytes and %v", lines, len(out), err)
		}
		if len(out) < smallOutputBytes && got.Output.pooled != nil {
			t.Errorf("an output of %d bytes holds a pooled buffer", len(out))
		}
	}
}

func TestCapture_delayedReadersDrainFullPipes(t *testing.T) {
	null, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer null.Close()
	var r Runner
	defer r.Close()
	for _, size := range []int{0, 10, 300_000} {
		r.isShortProgram.Store(true)
		line := fmt.Sprintf("head -c %d /dev/zero >&2; head -c %[1]d /dev/zero", size)
		got, err := r.Capture(t.Context(), Command{Path: "/bin/sh", Args: []string{"sh", "-c", line}, Env: os.Environ(), Stdin: null}, Limits{Output: MemoryBytes, Stderr: MemoryBytes})
		if err != nil {
			t.Fatal(err)
		}
		if len(got.Output.Bytes) != size || len(got.Stderr) != size {
			t.Errorf("got %d bytes of output and %d of stderr, want %d each", len(got.Output.Bytes), len(got.Stderr), size)
		}
	}
}

// The limit applies to the whole process, so this test is not parallel.
func TestReadOutput_failedWriteNamesTheTemporaryDirectory(t *testing.T) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 16 * MemoryBytes, Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	_, err := ReadOutput(strings.NewReader(strings.Repeat("x", 17*MemoryBytes)), nil, nil, dir, 1<<30)
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
	if err == nil || !strings.Contains(err.Error(), " in "+dir+": ") {
		t.Errorf("ReadOutput: %v, want an error that names %s", err, dir)
	}
}
