package cli

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/term"
)

// hangup handles SIGHUP. It arrives when a terminal is closed, and ends a command as
// Ctrl-C does: a worker hands back its jobs, a node closes its database. A node with
// keys or under systemd reloads instead, as long as its terminal is open. Under nohup it
// is ignored.
type hangup struct {
	came      chan os.Signal
	terminals []int          // of standard input and output, at the start
	reload    chan os.Signal // bound 1: one that waits is as good as two
	reloads   atomic.Bool    // somebody reads it
}

func newHangup() *hangup {
	h := &hangup{came: make(chan os.Signal, 1), reload: make(chan os.Signal, 1)}
	if signal.Ignored(syscall.SIGHUP) {
		return h
	}
	for fd := range 3 {
		if term.IsTerminal(fd) {
			h.terminals = append(h.terminals, fd)
		}
	}
	signal.Notify(h.came, syscall.SIGHUP)
	return h
}

// watch returns a context that SIGHUP ends, and what ends the watch. A second signal
// kills.
func (h *hangup) watch(ctx context.Context) (context.Context, func()) {
	ctx, end := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		defer signal.Stop(h.came)
		for {
			select {
			case <-ctx.Done():
				return
			case s := <-h.came:
				if !h.reloads.Load() || h.closed() {
					end()
					return
				}
				select {
				case h.reload <- s:
				default:
				}
			}
		}
	})
	return ctx, func() {
		end()
		watching.Wait()
	}
}

// reloading returns what is sent each SIGHUP from now on, but for that of a closed
// terminal.
func (h *hangup) reloading() <-chan os.Signal {
	h.reloads.Store(true)
	signal.Notify(h.came, syscall.SIGHUP) // under nohup, too
	return h.reload
}

// closed reports whether a terminal that was there is gone.
func (h *hangup) closed() bool {
	return slices.ContainsFunc(h.terminals, func(fd int) bool { return !term.IsTerminal(fd) })
}
