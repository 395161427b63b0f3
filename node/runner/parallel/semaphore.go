package parallel

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"workmanager/node/runner/input"
	"workmanager/node/runner/output"
	"workmanager/node/runner/parallel/semaphore"
)

// This file implements --semaphore. The command shares the caller's stdin and terminal, and is not recorded, so
// it does not go through package runner.

// heldSemaphoreVariable passes the acquired semaphore.Place to the process that continues in the background, as "DESCRIPTOR PATH".
const heldSemaphoreVariable = "PARALLEL_SEMAPHORE_PLACE"

var errSemaphoreTimeout = errors.New("timed out waiting for the semaphore")

// Semaphore runs the command under a semaphore in the state directory, and returns the exit code.
// argv is a command line that makes this binary call Semaphore again with the same options.
func Semaphore(ctx context.Context, opts *Options, cfg Config, state string, argv []string) (int, error) {
	inherited := inheritSemaphore()
	if err := opts.validateSemaphore(); err != nil {
		return 0, err
	}
	if !slices.Contains(opts.givenOptions, "j") {
		opts.jobs = "1"
	}

	inv, err := New(ctx, opts, cfg)
	if err != nil {
		return 0, err
	}
	if inv.usesPerl() {
		inv.evaluator.close()
		return 0, errors.New("{= perl =} is not supported with --semaphore")
	}

	if opts.DryRun {
		_, err := fmt.Fprintln(inv.Stdout, inv.line(semaphoreRecord, 1))
		return 0, err
	}

	c := semaphoreCommand{inv}
	if inherited != nil {
		return c.runAndRelease(ctx, inherited)
	}

	name := sha256.Sum256([]byte(cmp.Or(opts.semaphoreName, terminalName())))
	place, err := c.awaitSemaphore(ctx, semaphore.Semaphore(filepath.Join(state, "semaphores", fmt.Sprintf("%x", name[:12]))))
	switch {
	case errors.Is(err, errSemaphoreTimeout):
		fmt.Fprintln(inv.Stderr, Prefix+err.Error())
		return 1, nil
	case place == nil:
		return 0, err
	case opts.inForeground:
		return c.runAndRelease(ctx, place)
	}

	return 0, c.detach(place, argv)
}

// semaphoreCommand is an invocation with --semaphore. Its only job is semaphoreRecord.
type semaphoreCommand struct{ *Invocation }

var semaphoreRecord = input.Record{N: 1, Seq: 1}

// terminalName identifies the terminal of stdin. As in GNU parallel, all callers without a terminal share a semaphore.
func terminalName() string {
	var stat unix.Stat_t
	if !term.IsTerminal(0) || unix.Fstat(0, &stat) != nil {
		return "\x00"
	}
	return fmt.Sprint("\x00", stat.Rdev)
}

// awaitSemaphore acquires the semaphore. With --wait it instead waits until there is no holder, and returns nil.
func (c semaphoreCommand) awaitSemaphore(ctx context.Context, s semaphore.Semaphore) (place *semaphore.Place, err error) {
	o, limited := c.opts, ctx
	if o.semaphoreTimeout != 0 {
		var cancel context.CancelFunc
		limited, cancel = context.WithTimeoutCause(ctx, o.semaphoreTimeout.Abs(), errSemaphoreTimeout)
		defer cancel()
	}
	if o.waitsForAll {
		return nil, s.Wait(limited)
	}
	place, err = s.Acquire(limited, c.slots)
	if errors.Is(err, errSemaphoreTimeout) && o.semaphoreTimeout > 0 {
		fmt.Fprintln(c.Stderr, Prefix+err.Error()+"; starting the command anyway")
		return s.Acquire(ctx, math.MaxInt)
	}
	return place, err
}

// detach passes the acquired semaphore to a new process, which runs the command.
func (c semaphoreCommand) detach(place *semaphore.Place, argv []string) error {
	// The duplicate is not close-on-exec, so the new process inherits it. Unlike cmd.ExtraFiles, this leaves the
	// descriptors inherited from the caller at their numbers.
	fd, err := unix.Dup(int(place.File.Fd()))
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Command(self, argv...)
	cmd.Env = append(os.Environ(), heldSemaphoreVariable+"="+strconv.Itoa(fd)+" "+place.File.Name(), "PARALLEL_SHELL="+c.shell.path)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	return cmd.Start()
}

// inheritSemaphore returns the acquired semaphore that detach has passed to this process, or nil.
func inheritSemaphore() *semaphore.Place {
	number, path, _ := strings.Cut(os.Getenv(heldSemaphoreVariable), " ")
	fd, err := strconv.Atoi(number)
	if err != nil {
		return nil
	}
	_ = os.Unsetenv(heldSemaphoreVariable) // cannot fail: the name is valid
	syscall.CloseOnExec(fd)
	return &semaphore.Place{File: os.NewFile(uintptr(fd), path)}
}

// runAndRelease runs the command, prints its output and releases the semaphore.
func (c semaphoreCommand) runAndRelease(ctx context.Context, place *semaphore.Place) (int, error) {
	defer place.Release()
	var heartbeat sync.WaitGroup
	defer heartbeat.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	heartbeat.Go(func() { place.KeepAlive(ctx) })

	l, err := c.Launch(semaphoreRecord, 1, "")
	if err != nil {
		return 0, err
	}
	if c.opts.trace {
		fmt.Fprintln(c.Stderr, l.Line)
	}
	cmd := exec.CommandContext(ctx, l.Path)
	cmd.Args = l.Args
	cmd.Dir = l.Dir
	cmd.Env = append(c.opts.environ(), l.Env...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = killGrace
	cmd.Stdin, cmd.Stdout, cmd.Stderr = c.Stdin, c.Stdout, c.Stderr
	tag := c.tagOf("", semaphoreRecord, 1)
	printsPlainLines := c.opts.buffering == lineBuffered && tag == ""
	if c.opts.buffering == ungrouped || printsPlainLines {
		err = cmd.Run()
	} else {
		err = c.runGrouped(cmd, tag)
	}
	exit, hasFailed := errors.AsType[*exec.ExitError](err)
	if !hasFailed || ctx.Err() != nil {
		return 0, err
	}
	if status := exit.Sys().(syscall.WaitStatus); status.Signaled() {
		return 128 + int(status.Signal()), nil
	}
	return exit.ExitCode(), nil
}

// runGrouped runs cmd, and then prints its stdout and stderr. They are buffered in files, so that a child left
// running in the background neither delays the exit nor gets SIGPIPE.
func (c semaphoreCommand) runGrouped(cmd *exec.Cmd, tag string) error {
	var held [2]*os.File
	for i := range held {
		f, err := os.CreateTemp(c.opts.tempDir, "par")
		if err != nil {
			return err
		}
		defer f.Close()
		if err := os.Remove(f.Name()); err != nil {
			return err
		}
		held[i] = f
	}

	cmd.Stdout, cmd.Stderr = held[0], held[1]
	runErr := cmd.Run()

	for i, w := range []io.Writer{c.Stdout, c.Stderr} {
		if _, err := io.Copy(w, output.TagLines(io.NewSectionReader(held[i], 0, math.MaxInt64), tag)); err != nil {
			return fmt.Errorf("write the output: %w", err)
		}
	}

	return runErr
}
