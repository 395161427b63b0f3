package client

import (
	"context"
	"log/slog"
	"time"
)

// newWaitAlarm returns the alarm for a worker whose handlers all wait for other jobs in their slots.
func newWaitAlarm(slots int, log *slog.Logger) *slotAlarm {
	return &slotAlarm{slots: slots, ring: func() {
		log.Error("all slots have waited for other jobs for a minute, and may be deadlocked; use job.Run, which frees the slot", "slots", slots)
	}}
}

// beginPlainWait counts a handler's slot as waiting, if ctx is a handler's. After a wait that has timed out, the slot
// counts for another second, in which a loop begins the next.
func beginPlainWait(ctx context.Context) (end func(isTimedOut bool)) {
	a, _ := ctx.Value(attemptKey{}).(*stepAttempt)
	if a == nil || a.waiting == nil {
		return func(bool) {}
	}

	a.addPlainWaits(1)
	return func(isTimedOut bool) {
		if isTimedOut {
			time.AfterFunc(time.Second, func() { a.addPlainWaits(-1) })
		} else {
			a.addPlainWaits(-1)
		}
	}
}

func (a *stepAttempt) addPlainWaits(n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	wasWaiting := a.plainWaits > 0
	a.plainWaits += n
	if wasWaiting != (a.plainWaits > 0) {
		a.waiting.add(n)
	}
}
