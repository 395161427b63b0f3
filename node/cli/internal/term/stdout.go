package term

import (
	"fmt"
	"io"
	"os"
	"sync/atomic"

	"workmanager/node/cli/internal/screen"
)

// CheckStdout returns a function that reports the first failed write to t.Stdout, so that no command succeeds with
// its output lost. Terminals and pipes are not checked: they fail only if their reader has gone.
func (t *Terminal) CheckStdout() (firstError func() error) {
	w := &checkedWriter{Writer: t.Stdout}
	if !screen.IsTerminal(t.Stdout) && !screen.IsPipe(t.Stdout) {
		t.Stdout = w
	}
	return w.firstError
}

// UncheckStdout undoes CheckStdout, for a command that handles failed writes itself.
func (t *Terminal) UncheckStdout() {
	if w, ok := t.Stdout.(*checkedWriter); ok {
		t.Stdout = w.Writer
	}
}

// RestrictStdout makes stdout readable only by its owner, for a command that is about to write a secret. It changes
// only an empty regular file, such as the shell creates for ">FILE". A file with contents may be a shared log.
func (t *Terminal) RestrictStdout() {
	stdout := t.Stdout
	if w, ok := stdout.(*checkedWriter); ok {
		stdout = w.Writer
	}
	f, ok := stdout.(*os.File)
	if !ok {
		return
	}

	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Size() > 0 {
		return
	}

	const ownerOnly = 0o600
	if err := f.Chmod(ownerOnly); err != nil && info.Mode().Perm()&^ownerOnly != 0 {
		t.Warn(fmt.Sprintf("other users may be able to read the secret in the output: %v", err))
	}
}

// checkedWriter records the error of the first write that has lost data.
type checkedWriter struct {
	io.Writer
	err atomic.Pointer[error]
}

func (w *checkedWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	if n < len(p) {
		w.err.CompareAndSwap(nil, &err)
	}
	return n, err
}

func (w *checkedWriter) firstError() error {
	if err := w.err.Load(); err != nil {
		return fmt.Errorf("cannot print the output: %w", *err)
	}
	return nil
}
