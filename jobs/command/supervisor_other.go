//go:build !linux

package command

import (
	"context"
	"errors"
	"os/exec"
	"syscall"
	"time"
)

// Supervision names what ends the processes of a program that has no sandbox.
const Supervision = "a process group"

// supervisor ends the process group of a program: there is no better way here.
type supervisor struct{}

func (supervisor) start() error { return nil }

func (supervisor) close() {}

func (supervisor) run(ctx context.Context, c Command) (Exit, error) {
	began := time.Now()
	p := exec.CommandContext(ctx, c.Path)
	p.Args, p.Env, p.Dir = c.Args, append([]string{}, c.Env...), c.Dir
	p.Stdin, p.Stdout, p.Stderr = c.Stdin, c.Stdout, c.Stderr
	p.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	p.Cancel = func() error { return syscall.Kill(-p.Process.Pid, syscall.SIGTERM) }
	p.WaitDelay = c.Grace
	err := p.Run()
	if p.Process != nil {
		_ = syscall.Kill(-p.Process.Pid, syscall.SIGKILL) // what it has left in its group
	}
	if _, ended := errors.AsType[*exec.ExitError](err); err != nil && !ended && p.ProcessState == nil {
		return Exit{}, startError(err)
	}
	exit := Exit{Code: max(p.ProcessState.ExitCode(), 0), Stopped: ctx.Err() != nil, Took: time.Since(began)}
	if status, ok := p.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		exit.Signal = status.Signal()
	}
	return exit, nil
}

// Supervise does nothing: there are no supervisors here.
func Supervise() {}
