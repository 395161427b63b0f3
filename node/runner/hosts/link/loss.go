package link

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs/lib/lazyregexp"
)

// This file explains why a link has ended, and whether a program on the host may be to blame.

// ErrWallTime means that Slurm ended a host at its time limit.
var ErrWallTime = errors.New("the allocation reached its time limit")

// externalError means that a link ended because of a network failure, preemption or scancel.
type externalError struct{ error }

func (e *externalError) Unwrap() error { return e.error }

// IsExternal reports whether a link has ended for a reason that no program on the host has caused.
func IsExternal(err error) bool {
	_, ok := errors.AsType[*externalError](err)
	return ok
}

// explainTimeout is how long the command of a closed link may take to print the reason.
const explainTimeout = 500 * time.Millisecond

// reason waits until the link has ended, and returns the cause.
func (h *Host) reason() error {
	<-h.conn.ctx.Done()
	h.explainOnce.Do(func() { h.endReason = h.observeEnd().explain() })
	return h.endReason
}

// linkEnd has the evidence about the end of a link.
type linkEnd struct {
	cause  error
	stderr []byte // the command's stderr, if cause is errClosed

	isSlurm      bool
	isAtDeadline bool
	isPreempted  bool
	// isRouteDown means that something between this machine and the host has failed: ssh, the login node or Slurm's controller.
	isRouteDown bool
	hasCrashed  bool // see Host
}

func (h *Host) observeEnd() linkEnd {
	e := linkEnd{cause: context.Cause(h.conn.ctx), isSlurm: h.job != nil, hasCrashed: h.hasCrashed}
	if e.cause == errClosed {
		select {
		case <-h.stopped:
			e.isRouteDown = h.isSSH && h.shell.exitCode() < 0 // ssh was killed on this machine
		case <-time.After(explainTimeout):
		}
		e.stderr = h.shell.stderr()
		e.isAtDeadline = h.TimeLeft() < time.Second
	}
	if !e.isSlurm {
		return e
	}
	isControllerAlsoUnreachable := e.cause == errLinkTimeout && h.job.isRouteDown.Load()
	e.isRouteDown = isControllerAlsoUnreachable || h.job.login.IsClosed()
	if e.cause == errClosed && !e.isRouteDown && !cancelText.Match(e.stderr) {
		// Preemption with a grace time begins with only a SIGTERM, and no message from srun.
		text, _ := h.job.show(h.job.login.conn.ctx) // after an error, the cause remains unknown
		preempted := parseJobFields(text)["PreemptTime"]
		e.isPreempted = preempted != "" && preempted != "None"
	}
	return e
}

var (
	// cancelText matches what srun prints when Slurm ends a step, and jobFaultText the causes for which a program may be to blame.
	cancelText   = lazyregexp.New(`CANCELLED AT|Job step aborted|has been revoked`)
	jobFaultText = lazyregexp.New(`(?i)oom.kill|out of memory|memory limit|node failure`)
	// networkText matches what ssh prints when it loses its connection.
	networkText = lazyregexp.New(`Connection reset|Broken pipe|closed by remote host|not responding|timed out|No route to host|Network is (unreachable|down)|client_loop: |Killed by signal`)
)

// explain returns the error for the end of a link.
func (e linkEnd) explain() error {
	if e.isAtDeadline || strings.Contains(string(e.stderr), "DUE TO TIME LIMIT") {
		return ErrWallTime
	}
	if e.isPreempted {
		return &externalError{errors.New("the allocation was preempted")}
	}
	err := e.cause
	if message := lastMessage(e.stderr); message != "" {
		err = errors.New(message)
	}
	if e.isExternal() {
		return &externalError{err}
	}
	return err
}

func (e linkEnd) isExternal() bool {
	switch {
	case e.isRouteDown:
		return true
	case e.isSlurm: // the login node is reachable, so a timeout is the fault of the host
		return cancelText.Match(e.stderr) && !jobFaultText.Match(e.stderr)
	case e.hasCrashed:
		// A crash looks like a lost network until the host is back. This host crashed last time, so assume that it has again.
		return false
	}
	return e.cause == errLinkTimeout || networkText.MatchString(lastMessage(e.stderr))
}

// healthScript prints the host's uptime, memory pressure and stopped far ends, for hasCrashEvidence.
const healthScript = `sed 's/^/uptime /' /proc/uptime; cat /proc/pressure/memory
ps -U "$(id -u)" -o stat= -o args= | grep '^ *T.* [s]erve-link ' | sed 's/^/stopped /'`

// hasCrashedSince reports whether the machine has restarted since t, or shows signs of a hang.
func (h *Host) hasCrashedSince(t time.Time) bool {
	ctx, cancel := context.WithTimeout(h.conn.ctx, timeoutTicks*keepAliveInterval)
	defer cancel()
	health, _ := h.output(ctx, "/bin/sh", "-c", healthScript) // an error counts as no evidence of a crash
	return hasCrashEvidence(health, time.Since(t))
}

// hasCrashEvidence reports whether the output of healthScript shows a restart within period, a far end that
// is stopped, or a recent stall for lack of memory.
func hasCrashEvidence(health string, period time.Duration) bool {
	const maxStallPercent = 10
	for line := range strings.Lines(health) {
		switch fields := strings.Fields(line); {
		case len(fields) < 3:
		case fields[0] == "stopped":
			return true
		case fields[0] == "uptime":
			if seconds, err := strconv.ParseFloat(fields[1], 64); err == nil && seconds < period.Seconds() {
				return true
			}
		case fields[0] == "full":
			if percent, _ := strconv.ParseFloat(strings.TrimPrefix(fields[2], "avg60="), 64); percent > maxStallPercent { // 0 if invalid
				return true
			}
		}
	}
	return false
}
