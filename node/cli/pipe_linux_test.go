package cli

import (
	"os"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"workmanager/node/cli/internal/term"
)

func TestLossyLog_signalDuringTheWaitDoesNotBlock(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	defer r.Close()
	if err := fill(w); err != nil {
		t.Fatal(err)
	}
	thread, written := make(chan int), make(chan struct{})
	go func() {
		defer close(written)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		thread <- unix.Gettid()
		_, _ = term.NewLossyLog(w).Write([]byte("line\n")) // dropped
	}()
	for tid, timeout := <-thread, time.After(10*time.Second); ; {
		_ = unix.Tgkill(os.Getpid(), tid, unix.SIGURG) // the runtime ignores a spurious SIGURG
		select {
		case <-written:
			return
		case <-timeout:
			t.Fatal("the write blocks")
		case <-time.After(time.Millisecond):
		}
	}
}
