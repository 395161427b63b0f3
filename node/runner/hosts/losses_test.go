package hosts

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"workmanager/node/runner"
	"workmanager/node/runner/hosts/link"
	"workmanager/node/runner/pool"
)

func TestLossRecord_failsAJobOnlyForItsOwnLosses(t *testing.T) {
	repeat := func(n int, causes ...hostLossCause) []hostLossCause { return slices.Repeat(causes, n) }
	for _, c := range []struct {
		name    string
		causes  []hostLossCause
		retries int
		failsAt int // 0 is never
	}{
		{"preemption", repeat(1000, external), 0, 0},
		{"wall time after a late start", repeat(1000, timeLimitInUsedAllocation), 0, 0},
		{"not started", repeat(1000, beforeStart), 0, 0},
		{"killer", repeat(9, unexplained), 2, 3},
		{"killer without retries", repeat(9, unexplained), 0, 3},
		{"killer with more retries", repeat(9, unexplained), 5, 6},
		{"too long", repeat(9, timeLimitInNewAllocation), 2, 3},
		{"too long with more retries", repeat(9, timeLimitInNewAllocation), 3, 4},
		{"preemption does not reset the count", repeat(9, external, unexplained), 2, 6},
	} {
		var r lossRecord
		got := slices.IndexFunc(c.causes, func(cause hostLossCause) (isFinal bool) {
			r, isFinal = r.withLoss(loss{cause: cause, elapsed: time.Second}, c.retries)
			return isFinal
		})
		if got+1 != c.failsAt {
			t.Errorf("%s: the job fails at loss %d, want %d", c.name, got+1, c.failsAt)
		}
	}
}

func TestLossRecord_wallTimeClaimsANewAllocation(t *testing.T) {
	if r, _ := new(lossRecord).withLoss(loss{cause: timeLimitInUsedAllocation, elapsed: time.Second}, 0); r.MinTime < 1000*time.Hour {
		t.Errorf("the job asks for %v, so it may start late for ever", r.MinTime)
	}
}

func TestClassifyLoss(t *testing.T) {
	closed := errors.New("closed")
	for i, c := range []struct {
		lost  link.LostError
		grant pool.Grant
		want  hostLossCause
	}{
		{link.LostError{Reason: closed}, pool.Grant{}, unexplained},
		{link.LostError{Reason: closed}, pool.Grant{IsAhead: true}, beforeStart},
		{link.LostError{Reason: closed, HasStarted: true}, pool.Grant{IsAhead: true}, unexplained},
		{link.LostError{Reason: closed, HasSlept: true}, pool.Grant{}, external},
		{link.LostError{Reason: link.ErrWallTime}, pool.Grant{}, timeLimitInUsedAllocation},
		{link.LostError{Reason: link.ErrWallTime}, pool.Grant{HasWholeAllocation: true}, timeLimitInNewAllocation},
	} {
		if got := classifyLoss(&c.lost, &c.grant); got != c.want {
			t.Errorf("case %d: got %d, want %d", i, got, c.want)
		}
	}
}

// tryGrant returns the grant for a claim, or nil if the claim would wait.
func tryGrant(p *pool.Pool, c pool.Claim) *pool.Grant {
	w := p.Request(c)
	select {
	case <-w.Ready:
		return w.Grant
	default:
		p.Cancel(w)
		return nil
	}
}

// Two long jobs share a host that one of them kills after a second.
func TestLosses_failOnlyTheJobThatKillsItsHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &Group{HostRun: runner.HostRun{Policy: new(runner.Policy), Pool: new(pool.Pool)}}
		h.Pool.Add(&pool.Machine{Name: "h", Host: new(link.Host)}, 2)
		bystander, killer := &job{Job: new(runner.Job), group: h}, &job{Job: new(runner.Job), group: h}
		lose := func(j *job) error {
			defer h.Pool.Release(j.Slot)
			return j.End(t.Context(), &runner.Execution{Err: &link.LostError{Reason: errors.New("closed")}}, time.Second)
		}
		for range minLossLimit - 1 {
			bystander.Slot, killer.Slot = tryGrant(h.Pool, bystander.Claim), tryGrant(h.Pool, killer.Claim)
			if errs := []error{lose(bystander), lose(killer)}; !slices.Equal(errs, []error{runner.ErrMoved, runner.ErrMoved}) {
				t.Fatalf("got %v", errs)
			}
		}
		bystander.Slot = tryGrant(h.Pool, bystander.Claim)
		bystander.Begin()
		if tryGrant(h.Pool, killer.Claim) != nil {
			t.Fatal("both suspects started together")
		}
		time.Sleep(5 * time.Second)
		killer.Slot = tryGrant(h.Pool, killer.Claim)
		if spared, failed := lose(bystander), lose(killer); spared != runner.ErrMoved || failed == runner.ErrMoved {
			t.Errorf("the bystander got %v, and the killer %v", spared, failed)
		}
	})
}
