package worker

import (
	"testing"
	"testing/synctest"
	"time"

	"workmanager/jobs/hash/hashworker"
	"workmanager/web/client"
)

func TestActivity_unsentReportWaitsForTheCutoffTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := hashworker.Config{IdleTimeout: time.Minute, CutoffTimeout: 10 * time.Minute}
		a := new(activity)
		checkAfter := func(d time.Duration, wantsExit bool) {
			t.Helper()
			time.Sleep(d)
			if err := a.checkTimeouts(cfg); (err != nil) != wantsExit {
				t.Errorf("got %v, want an exit: %t", err, wantsExit)
			}
		}

		a.recordRequest(nil)
		a.addRunning(1)
		a.recordRequest(client.ErrUnreachable)
		checkAfter(time.Hour, false)

		a.addFinished(1)
		checkAfter(9*time.Minute, false)
		checkAfter(2*time.Minute, true)
	})
}
