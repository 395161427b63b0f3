package worker

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs"
	"workmanager/node/internal/exec"
	"workmanager/web/client"
)

// fakeLease records the report that it receives.
type fakeLease struct {
	isLost  bool
	refusal error
	report  string
}

func (l *fakeLease) Keep(_ context.Context, lost func()) {
	if l.isLost {
		lost()
	}
}

func (l *fakeLease) record(report string) error {
	l.report += report
	return l.refusal
}

func (l *fakeLease) Complete(context.Context, *exec.Result) error    { return l.record("complete") }
func (l *fakeLease) Fail(context.Context, *exec.Result, error) error { return l.record("fail") }
func (l *fakeLease) Release(context.Context) error                   { return l.record("release") }

func TestDrive_reportsOneOutcome(t *testing.T) {
	t.Parallel()
	failed, refused := errors.New("failed"), errors.New("refused")
	for _, test := range []struct {
		name          string
		lease         fakeLease
		isStopped     bool
		attempt, want error
		report        string
	}{
		{name: "success", report: "complete"},
		{name: "success during shutdown", isStopped: true, report: "complete"},
		{name: "failure", attempt: failed, want: failed, report: "fail"},
		{name: "shutdown", isStopped: true, attempt: failed, want: context.Canceled, report: "release"},
		{name: "not attempted", attempt: fmt.Errorf("%w: no file", exec.ErrRelease), want: exec.ErrRelease, report: "release"},
		{name: "lost", lease: fakeLease{isLost: true}, want: ErrLeaseLost},
		{name: "refused", lease: fakeLease{refusal: refused}, want: refused, report: "complete"},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		err := Drive(ctx, &test.lease, func(ctx context.Context) (*exec.Result, error) {
			if test.isStopped {
				cancel()
			}
			if test.lease.isLost {
				<-ctx.Done()
			}
			return new(exec.Result), test.attempt
		}, nil)
		cancel()
		if _, isRefused := errors.AsType[*ReportError](err); !errors.Is(err, test.want) || test.lease.report != test.report || isRefused != (test.want == refused) {
			t.Errorf("%s: got %v and report %q, want %v and %q", test.name, err, test.lease.report, test.want, test.report)
		}
	}
}

// keptLease records when its renewals end.
type keptLease struct {
	fakeLease
	keptUntil time.Time
}

func (l *keptLease) Keep(ctx context.Context, _ func()) {
	<-ctx.Done()
	l.keptUntil = time.Now()
}

func TestDrive_renewsUntilAStoppedProgramHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		lease := new(keptLease)
		err := Drive(ctx, lease, func(ctx context.Context) (*exec.Result, error) {
			<-ctx.Done()
			time.Sleep(5 * time.Second)
			return new(exec.Result), ctx.Err()
		}, nil)
		if early := time.Since(lease.keptUntil); early > 0 || lease.report != "release" {
			t.Errorf("the renewals ended %s before the report %q (%v)", early, lease.report, err)
		}
	})
}

// fullLease refuses outputs until a given time.
type fullLease struct {
	fakeLease
	until   time.Time
	refusal error
}

func (l *fullLease) Complete(ctx context.Context, r *exec.Result) error {
	if time.Now().Before(l.until) {
		return l.refusal
	}
	return l.fakeLease.Complete(ctx, r)
}

// Guarantee: full-disks.
func TestDrive_noRoom(t *testing.T) {
	for _, test := range []struct {
		name       string
		full, stop time.Duration
		want       error
		report     string
	}{
		{name: "room in time", full: 9 * time.Minute, stop: time.Hour, report: "complete"},
		{name: "no room", full: 11 * time.Minute, stop: time.Hour, want: client.ErrFinal, report: "fail"},
		{name: "shutdown", full: time.Hour, stop: time.Minute, want: context.DeadlineExceeded, report: "release"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), test.stop)
			defer cancel()
			lease := &fullLease{until: time.Now().Add(test.full), refusal: jobs.Errorf(jobs.CodeDiskFull, "full")}
			err := Drive(ctx, lease, func(context.Context) (*exec.Result, error) { return new(exec.Result), nil }, func(error) {
				lease.refusal = client.ErrUnreachable // the node restarts
			})
			if !errors.Is(err, test.want) || lease.report != test.report {
				t.Errorf("%s: got %v and report %q, want %v and %q", test.name, err, lease.report, test.want, test.report)
			}
		})
	}
}
