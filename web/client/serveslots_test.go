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
