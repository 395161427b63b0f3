package term

import (
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// WithoutSIGPIPE duplicates the file w so that the process survives when the reader exits, as
// head -1 does; later writes are lost. A write to a broken stderr kills a Go program with
// SIGPIPE, which systemd treats as a clean exit, but a write to a duplicate only fails.
// Stdout needs no such protection: without a reader, the command has nothing left to do.
func WithoutSIGPIPE(w io.Writer) io.Writer {
	f, ok := w.(*os.File)
	if !ok {
		return w
	}
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 3)
	if err != nil {
		return w
	}
	return os.NewFile(uintptr(fd), f.Name())
}

// CatchSIGPIPE makes writes to a broken stdout fail instead of killing the process, so that the
// command can print how to resume. Calling end restores the default.
func CatchSIGPIPE() (end func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGPIPE)
	return func() { signal.Stop(signals) }
}

// logWriteTimeout is how long a log line waits for a slow reader.
const logWriteTimeout = 100 * time.Millisecond

// lossyLog drops lines while the reader is blocked, such as a pager or a terminal stopped
// by Ctrl-S, so that logging never blocks the process. Each write must be one line.
type lossyLog struct {
	f         *os.File
	isBlocked bool // the previous line was dropped
}

// NewLossyLog wraps w in a lossyLog if w is a file.
func NewLossyLog(w io.Writer) io.Writer {
	if f, ok := w.(*os.File); ok {
		return &lossyLog{f: f}
	}
	return w
}

// Write writes line or silently drops it.
func (p *lossyLog) Write(line []byte) (int, error) {
	wait := logWriteTimeout
	if p.isBlocked {
		wait = 0
	}
	n, err := unix.Poll([]unix.PollFd{{Fd: int32(p.f.Fd()), Events: unix.POLLOUT}}, int(wait.Milliseconds()))
	if err == unix.EINTR { // a write could block for ever, so poll again, without waiting
		p.isBlocked = true
		return p.Write(line)
	}
	p.isBlocked = n == 0 && err == nil
	if p.isBlocked {
		return len(line), nil
	}
	return p.f.Write(line)
}
