package ec2_test

import (
	"testing"

	"workmanager/ec2"
	"workmanager/ec2/ec2test"
)

func TestWaste_jobOutsideTheFleetCausesNoLaunch(t *testing.T) {
	w, s := oneNode(t)
	w.outside = 1
	w.steps(60, s)
	if n := len(w.cloud.All()); n > 0 {
		t.Errorf("%d launches, want none", n)
	}
	w.wanted = 1
	w.step(s)
	w.live(1, "with queued jobs for one worker")
}

func TestWaste_refusedTypeDrainsOneWorkerInHalfAnHour(t *testing.T) {
	for _, fault := range refusals[:2] {
		isShort := true
		w := refusing(t, fault, func(c ec2test.Call) bool { return isShort && c.Type == largeType })
		s := w.scheduler("a", mixedConfig(), ec2.Deps{})
		w.wanted = 2
		w.steps(12, s)
		w.programs = largeJob()
		w.steps(29*6, s)
		drained := 0
		for _, i := range w.cloud.All() {
			if i.Type != largeType && !i.Alive() {
				drained++
			}
		}
		if drained != 1 {
			t.Errorf("%d workers were drained, want 1", drained)
		}

		isShort = false
		w.steps(3*6, s)
		if w.countLarge() != 1 {
			t.Error("the large job has no worker after the shortage")
		}
	}
}

func TestWaste_jobsOutsideTheFleetAddNoLaunch(t *testing.T) {
	w, s := oneNode(t)
	w.outside, w.short = 64, 64
	w.step(s)
	w.live(1, "for 64 seconds of queued work")
}
