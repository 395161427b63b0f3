package sync

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// monitor counts events and logs them.
type monitor struct {
	now   func() time.Time
	log   *slog.Logger
	count counters

	mu         sync.Mutex           // guards lastWarned
	lastWarned map[string]time.Time // when a warning was last logged, by its subject
}

// counters count since the start.
type counters struct {
	rowsIn, rowsOut                       atomic.Int64
	timeouts, refusals, badFrames, strays atomic.Int64
	copiesIn, copiesOut, copiesDropped    atomic.Int64
	floorRounds, stolen, resets           atomic.Int64
}
