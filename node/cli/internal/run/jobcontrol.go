package run

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// A suspendFunc suspends a component before the process stops, and returns the function to resume.
type suspendFunc func() (resume func(context.Context))

// jobControl handles Ctrl-Z for commands that must not simply freeze, because the programs are in other
// process groups, or other processes use a node inside this process. The zero value is ready.
type jobControl struct {
	watching sync.WaitGroup

	mu     sync.Mutex // guards the rest
	parts  []suspendFunc
	cancel context.CancelFunc
}

// add registers a part. Parts are suspended from the last to the first, and resumed in reverse.
func (j *jobControl) add(ctx context.Context, part suspendFunc) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.parts = append(j.parts, part)
	if j.cancel != nil || signal.Ignored(syscall.SIGTSTP) {
		return
	}
	ctx, j.cancel = context.WithCancel(ctx)
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGTSTP, syscall.SIGCONT)
	j.watching.Go(func() {
		defer signal.Stop(signals)
		j.watch(ctx, signals)
	})
}

func (j *jobControl) watch(ctx context.Context, signals <-chan os.Signal) {
	var pending []func(context.Context) // resumes the parts; in the order of suspension
	for {
		// Resuming may wait for another host, and a second Ctrl-Z interrupts that wait.
		resumeCtx, interrupt := context.WithCancel(ctx)
		var resuming sync.WaitGroup
		resuming.Go(func() {
			for _, resume := range slices.Backward(pending) {
				resume(resumeCtx)
			}
		})
		for awaitSignal(ctx, signals, syscall.SIGTSTP) && !canBeContinued() {
		}
		interrupt()
		resuming.Wait()
		if ctx.Err() != nil {
			return
		}
		j.mu.Lock()
		parts := j.parts
		j.mu.Unlock()
		pending = nil
		for _, suspend := range slices.Backward(parts) {
			pending = append(pending, suspend())
		}
		stopUntilContinued(ctx, signals)
	}
}

// stopUntilContinued stops this process, unless SIGCONT has arrived meanwhile. It uses SIGSTOP,
// since the Go runtime never restores the default action of SIGTSTP.
func stopUntilContinued(ctx context.Context, signals <-chan os.Signal) {
	isContinued := false
	for len(signals) > 0 {
		isContinued = <-signals == syscall.SIGCONT
	}
	if !isContinued && ctx.Err() == nil && syscall.Kill(os.Getpid(), syscall.SIGSTOP) == nil {
		awaitSignal(ctx, signals, syscall.SIGCONT)
	}
}

// awaitSignal reports whether want arrived before ctx was done.
func awaitSignal(ctx context.Context, signals <-chan os.Signal, want os.Signal) bool {
	for {
		select {
		case s := <-signals:
			if s == want {
				return true
			}
		case <-ctx.Done():
			return false
		}
	}
}

// canBeContinued reports false if this process has a terminal but no shell with job control, as
// under "ssh -t". The kernel ignores Ctrl-Z there too.
func canBeContinued() bool {
	// Slurm stops and continues a batch job itself. Its SIGTSTP may be handled only after its SIGCONT.
	if os.Getenv("SLURM_JOB_ID") != "" && !hasTerminal() {
		return false
	}
	if session, err := unix.Getsid(0); err != nil || session != syscall.Getpgrp() {
		return true
	}
	return !hasTerminal() && os.Getpid() != 1 // process 1 cannot stop itself
}

func hasTerminal() bool {
	tty, err := os.Open("/dev/tty")
	if err != nil {
		return false
	}
	_ = tty.Close() // nothing was written
	return true
}

func (j *jobControl) close() {
	j.mu.Lock()
	if j.cancel != nil {
		j.cancel()
	}
	j.mu.Unlock()
	j.watching.Wait()
}
