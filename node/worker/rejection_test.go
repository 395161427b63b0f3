package worker

import (
	"context"
	"errors"
	"testing"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashworker"
	"workmanager/web/client"
)

// fakeSource is a source whose Lease returns err.
type fakeSource struct {
	source
	err error
}

func (a *fakeSource) Lease(context.Context, jobs.Worker, jobs.Capacity) ([]jobs.Lease, error) {
	return nil, a.err
}

func TestRejectionWatcher(t *testing.T) {
	refusal := jobs.Errorf(jobs.CodeForbidden, "no instance of ours")
	later := jobs.Errorf(jobs.CodeUnavailable, "unavailable")
	for _, row := range []struct {
		what string
		errs []error // 30 s apart
		ends bool
	}{
		{"accepted", []error{nil, nil, nil, nil, nil}, false},
		{"refused", []error{refusal, refusal, refusal}, false},
		{"refused for long", []error{refusal, refusal, refusal, refusal}, true},
		{"not known for long", []error{jobs.Errorf(jobs.CodeAuth, "x"), later, later, refusal}, true},
		{"unavailable", []error{later, later, later, later, later, later}, false},
		{"accepted at last", []error{refusal, refusal, refusal, nil, refusal, refusal, refusal}, false},
		{"unreachable", []error{errors.New("x"), errors.New("x"), errors.New("x"), errors.New("x")}, false},
	} {
		a, now := &fakeSource{}, time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
		var ended error
		r := &rejectionWatcher{limit: instanceRejectionLimit, source: a, now: func() time.Time { return now }, stop: func(err error) { ended = err }}
		for _, a.err = range row.errs {
			if _, err := r.Lease(t.Context(), jobs.Worker{}, jobs.Capacity{}); !errors.Is(err, a.err) {
				t.Errorf("%s: Lease() = %v", row.what, err)
			}
			now = now.Add(30 * time.Second)
		}
		if (ended != nil) != row.ends || row.ends && !errors.Is(ended, refusal) {
			t.Errorf("%s: ended with %v", row.what, ended)
		}
	}
}

func (a *fakeSource) Orders(time.Duration) (bool, time.Duration) { return true, time.Second }

// A worker that was once accepted keeps trying: its token may become valid again, and it may
// hold unreported values.
func TestRejectionWatcher_stopsOnlyIfNeverAccepted(t *testing.T) {
	refusal := jobs.Errorf(jobs.CodeAuth, "not known")
	for _, in := range []bool{false, true} {
		a, now := &fakeSource{}, time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
		var ended error
		r := &rejectionWatcher{limit: tokenRejectionLimit, untilAccepted: true, source: a, now: func() time.Time { return now }, stop: func(err error) { ended = err }}
		if in {
			_, _ = r.Lease(t.Context(), jobs.Worker{}, jobs.Capacity{}) // is accepted
		}
		for a.err = refusal; now.Minute() < 9; now = now.Add(time.Second) {
			_, _ = r.Lease(t.Context(), jobs.Worker{}, jobs.Capacity{}) // is refused
		}
		if (ended != nil) == in {
			t.Errorf("accepted before: %v; ended with %v", in, ended)
		}
		if err := r.cutoffError(0); !errors.Is(err, refusal) {
			t.Errorf("cutoffError() = %v", err)
		}
		a.err = client.ErrUnreachable
		_, _ = r.Lease(t.Context(), jobs.Worker{}, jobs.Capacity{})
		if err := r.cutoffError(0); !errors.Is(err, client.ErrUnreachable) {
			t.Errorf("cutoffError() for unreachable nodes = %v", err)
		}
	}
}

// A worker checks whether its Source is a Director.
func TestRejectionWatcher_forwardsOrders(t *testing.T) {
	d, ok := hashworker.Source(&rejectionWatcher{source: &fakeSource{}}).(hashworker.Director)
	if !ok {
		t.Fatal("not a Director")
	}
	if drain, most := d.Orders(time.Minute); !drain || most != time.Second {
		t.Errorf("Orders() = %v, %v", drain, most)
	}
}
