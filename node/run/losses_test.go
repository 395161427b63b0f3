package run

import (
	"errors"
	"slices"
	"testing"
	"time"

	"workmanager/node/run/hosts/link"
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
		{"wall time after a late start", repeat(1000, lateWallTime), 0, 0},
		{"not started", repeat(1000, beforeStart), 0, 0},
		{"killer", repeat(9, unexplained), 2, 3},
		{"killer without retries", repeat(9, unexplained), 0, 3},
		{"killer with more retries", repeat(9, unexplained), 5, 6},
		{"too long", repeat(9, wholeWallTime), 2, 3},
		{"too long with more retries", repeat(9, wholeWallTime), 3, 4},
		{"preemption does not reset the count", repeat(9, external, unexplained), 2, 6},
	} {
		var r lossRecord
		got := slices.IndexFunc(c.causes, func(cause hostLossCause) (isFinal bool) {
			r, isFinal = r.after(loss{cause: cause, elapsed: time.Second}, c.retries)
			return isFinal
		})
		if got+1 != c.failsAt {
			t.Errorf("%s: the job fails at loss %d, want %d", c.name, got+1, c.failsAt)
		}
	}
}

func TestLossRecord_wallTimeClaimsANewAllocation(t *testing.T) {
	if r, _ := new(lossRecord).after(loss{cause: lateWallTime, elapsed: time.Second}, 0); r.minTime < 1000*time.Hour {
		t.Errorf("the job asks for %v, so it may start late for ever", r.minTime)
	}
}

func TestClassifyLoss(t *testing.T) {
	closed := errors.New("closed")
	for i, c := range []struct {
		lost  link.LostError
		grant grant
		want  hostLossCause
	}{
		{link.LostError{Reason: closed}, grant{}, unexplained},
		{link.LostError{Reason: closed}, grant{isAhead: true}, beforeStart},
		{link.LostError{Reason: closed, HasStarted: true}, grant{isAhead: true}, unexplained},
		{link.LostError{Reason: closed, HasSlept: true}, grant{}, external},
		{link.LostError{Reason: link.ErrWallTime}, grant{}, lateWallTime},
		{link.LostError{Reason: link.ErrWallTime}, grant{hasWholeAllocation: true}, wholeWallTime},
	} {
		if got := classifyLoss(&c.lost, &c.grant); got != c.want {
			t.Errorf("case %d: got %d, want %d", i, got, c.want)
		}
	}
}
