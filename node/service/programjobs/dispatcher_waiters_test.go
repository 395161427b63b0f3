package programjobs

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitQueue_wakesAtTheEarliestTimeThatARoundAskedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const early, late = 100 * time.Millisecond, 150 * time.Millisecond
		q := &waitQueue{turn: make(chan struct{}, 1)}
		for _, rounds := range [][]time.Duration{{early, late}, {late, early}} {
			began := time.Now()
			for _, wakeAfter := range rounds {
				q.endRound(&roundResult{wakeAfter: wakeAfter})
			}

			<-q.turn
			if got := time.Since(began); got != early {
				t.Errorf("rounds asked for %v: got the next round after %v, want %v", rounds, got, early)
			}
			q.beginRound(maxGrants)
		}
	})
}
