package sync

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// simulatePause lets the core find that the process has stood still for d.
func (co *core) simulatePause(d time.Duration) {
	co.setAwakeAt(time.Now().Add(-d))
	co.State()
	co.setAwakeAt(time.Time{}) // a slow test must not cause a second pause
}

// newCurrentPair returns two engines that have read each other's feeds.
func newCurrentPair(t *testing.T, now func() time.Time) (a, b *shelved) {
	t.Helper()
	a, b = newShelved("a", 1, now), newShelved("b", 2, now)
	rejoinBoth(t, a, b)
	return a, b
}

// rejoinBoth carries requests until each node may have read to the end, had its ack token echoed, and read again.
func rejoinBoth(t *testing.T, a, b *shelved) {
	t.Helper()
	for range 5 {
		carry(t, a, b)
		carry(t, b, a)
	}
}

// checkPause pauses b while a reply is in transit, and returns the first violation.
func checkPause(t *testing.T) error {
	c := &clock{}
	a, b := newCurrentPair(t, c.now)
	inTransit, missed := newJob(1, "a"), newJob(2, "a")
	a.s.put(inTransit)
	req := b.Ask()
	reply, err := a.Answer(t.Context(), req)
	if err != nil {
		return err
	}
	a.s.put(missed)
	c.ms.Add(8000)
	b.setAwakeAt(time.Now().Add(-8 * time.Second))
	if err := b.Take(t.Context(), req, reply); err != nil {
		return err
	}
	b.setAwakeAt(time.Time{})
	switch {
	case !b.s.has(inTransit.ID):
		return errors.New("the reply to the earlier request was not stored")
	case b.State() != StateBehind:
		return fmt.Errorf("b is %s, although it lacks a job", b.State())
	case b.Ask().Wait != 0:
		return errors.New("b stays behind for a whole long poll")
	}
	rejoinBoth(t, a, b)
	if b.State() != StateCurrent || !b.s.has(missed.ID) || b.Ask().Wait == 0 {
		return fmt.Errorf("after a later request, b is %s and asks with a wait of %v", b.State(), b.Ask().Wait)
	}
	return nil
}

// Guarantee: hung-nodes.
func TestPause_onlyALaterRequestEndsIt(t *testing.T) {
	if err := checkPause(t); err != nil {
		t.Error(err)
	}
}

func TestPause_isNoticedBeforeTheTick(t *testing.T) {
	for name, noticesPause := range map[string]func(*shelved) bool{
		"State":       func(x *shelved) bool { return x.State() == StateBehind },
		"Behind":      func(x *shelved) bool { return x.Behind() != nil },
		"MayLease":    func(x *shelved) bool { return !x.MayLease() },
		"MayTakeOver": func(x *shelved) bool { return x.MayTakeOver() == "" },
	} {
		synctest.Test(t, func(t *testing.T) {
			_, b := newCurrentPair(t, time.Now)
			b.setAwakeAt(time.Now())
			for b.MayTakeOver() == "" {
				time.Sleep(stepInterval)
				b.Step()
			}
			time.Sleep(maxPauseWhileCutOff)
			if noticesPause(b) {
				t.Errorf("%s: a gap of %v counts as a pause", name, maxPauseWhileCutOff)
			}
			time.Sleep(maxPauseWhileCutOff + time.Millisecond)
			if !noticesPause(b) {
				t.Errorf("%s: the pause went unnoticed", name)
			}
		})
	}
}

func TestPause_isNoticedBeforeThePeerStopsAskingForClaims(t *testing.T) {
	for pause, want := range map[time.Duration]State{
		syncSilenceLimit - heartbeatInterval:                    StateCurrent,
		syncSilenceLimit - heartbeatInterval + time.Millisecond: StateBehind,
	} {
		synctest.Test(t, func(t *testing.T) {
			_, b := newCurrentPair(t, time.Now)
			b.setAwakeAt(time.Now())
			time.Sleep(pause)

			if got := b.State(); got != want {
				t.Errorf("after a pause of %v: got %s, want %s", pause, got, want)
			}
		})
	}
}

func TestPause_leavesASingleNodeCurrent(t *testing.T) {
	e := New(Config{Node: "a", Now: time.Now}, newShelf(1), &stubHost{})
	e.simulatePause(time.Hour)
	if e.State() != StateCurrent {
		t.Errorf("the node is %s", e.State())
	}
}

func TestPause_leaseRequestWaitsOnlyForTheCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := newCurrentPair(t, time.Now)
		b.setAwakeAt(time.Now())
		time.Sleep(2 * maxPause)
		wokeAt := time.Now()
		done := make(chan error)
		go func() { done <- b.AwaitCatchUp(context.Background(), time.Minute, nil) }()
		synctest.Wait()
		rejoinBoth(t, a, b)
		if err := <-done; err != nil || time.Since(wokeAt) > 0 {
			t.Errorf("AwaitCatchUp = %v after %v", err, time.Since(wokeAt))
		}
	})
}
