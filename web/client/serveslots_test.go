package client

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestPoolSlots_lateJobTakesAFreeSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobs = 20
		slots := newPoolSlots(jobs)
		first := slots.add()
		for range jobs - 1 {
			next := slots.add()
			go func() {
				if !slots.acquire(t.Context(), next) {
					t.Error("a job was released although a slot is free")
				}
			}()
		}
		time.Sleep(2 * maxSlotWait) // virtual: the first job's goroutine is not scheduled
		slots.acquire(t.Context(), first)
		synctest.Wait()
	})
}

func TestPoolSlots_noJobOvertakesAReleasedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := newPoolSlots(1)
		slots.acquire(t.Context(), slots.add())
		overdue, waiting := slots.add(), slots.add()
		if slots.acquire(t.Context(), overdue) {
			t.Fatal("two jobs have one slot")
		}
		slots.free(time.Second)
		slots.markReported()
		inFlight := slots.add()
		if slots.acquire(t.Context(), waiting) || slots.acquire(t.Context(), inFlight) {
			t.Fatal("a later job got the slot")
		}
		for range 3 {
			if slots.demand(true) > 0 {
				t.Error("jobs are requested before the node has all releases")
			}
			slots.markReleased()
			slots.markReported()
		}
		if slots.demand(true) != 1 || !slots.acquire(t.Context(), slots.add()) {
			t.Error("the pool does not resume")
		}
	})
}
