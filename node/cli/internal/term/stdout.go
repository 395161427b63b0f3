package term

import (
	"fmt"
	"io"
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
