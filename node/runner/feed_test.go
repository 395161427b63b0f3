package runner_test

import (
	"bytes"
	"context"
	"os"
	"testing"
	"time"

	"workmanager/jobs/lib/ctxtime"
	. "workmanager/node/runner"
)

// awaitingWriter blocks until a file exists.
type awaitingWriter struct {
	ctx  context.Context
	file string
	text bytes.Buffer
}

func (w *awaitingWriter) Write(p []byte) (int, error) {
	for !Exists(w.file) {
		if err := ctxtime.Sleep(w.ctx, time.Millisecond); err != nil {
			return 0, err
		}
	}
	return w.text.Write(p)
}

func TestResume_newJobStartsBeforeEarlierOutputsArePrinted(t *testing.T) {
	m := newTestbed(t)
	m.test(t, "the last of 40 failed", func(t *testing.T) {
		command := []string{"sh", "-c", `test $0 -lt 40 || { test -e fixed && : >started; } && echo $0`, "{}"}
		m.run(t, 1, Config{Inputs: numbers(40)}, command...)
		want := m.stdout.String() + "40\n"
		if err := os.Mkdir("fixed", 0o700); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		stdout := &awaitingWriter{ctx: ctx, file: "started"}
		cfg := m.configure(Config{Inputs: numbers(40)}, command...)
		cfg.Stdout = stdout
		if sum, err := Run(ctx, cfg); err != nil || sum.Before != 39 || stdout.text.String() != want {
			t.Errorf("got %q, %+v and %v", &stdout.text, sum, err)
		}
	})
}
