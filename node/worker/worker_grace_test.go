package worker

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestWithGrace_endsAtTheTimeoutOrInAHurry(t *testing.T) {
	const stop, timeout = 10 * time.Second, 25 * time.Second
	for hurry, want := range map[time.Duration]time.Duration{time.Hour: stop + timeout, stop + time.Second: stop + time.Second, 0: stop} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			leasing, cancel := context.WithTimeout(t.Context(), stop)
			defer cancel()
			hurried, cancel := context.WithTimeout(t.Context(), hurry)
			defer cancel()

			running, release := Options{ShutdownTimeout: timeout, Hurry: hurried}.withGrace(leasing)
			defer release()
			<-running.Done()
			if got := time.Since(start); got != want {
				t.Errorf("in a hurry after %s, the jobs ran for %s, want %s", hurry, got, want)
			}
		})
	}
}
