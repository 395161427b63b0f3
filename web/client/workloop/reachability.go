package workloop

import (
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"workmanager/jobs"
)

// refusalInterval is the time between two warnings about refusals with the same code.
const refusalInterval = time.Minute

// reachabilities maps a list of nodes to its *Reachability.
var reachabilities sync.Map

// Reachability logs one warning when a list of nodes becomes unreachable, and one when a node responds again. It is
// safe for concurrent use.
type Reachability struct {
	mu        sync.Mutex // guards the rest
	isDown    bool
	changedAt time.Time               // when isDown last changed
	refusedAt map[jobs.Code]time.Time // when each code was last logged
}

// ReachabilityOf returns the Reachability that all workers of this process with these nodes share.
func ReachabilityOf(urls []string) *Reachability {
	key := strings.Join(slices.Sorted(slices.Values(SplitURLs(urls))), ",")
	r, _ := reachabilities.LoadOrStore(key, &Reachability{refusedAt: map[jobs.Code]time.Time{}})
	return r.(*Reachability)
}

// Record takes the result of a call that began at start. An error other than an outage leaves the state unchanged,
// and is logged once per code and minute.
func (r *Reachability) Record(log *slog.Logger, start time.Time, err error) {
	switch {
	case err == nil:
		if r.setDown(start, false) {
			log.Warn("a node is reachable again")
		}
	case IsOutage(err):
		if r.setDown(start, true) {
			log.Warn("no node is reachable; retrying", "err", err)
		}
	case r.isRefusalDue(jobs.CodeOf(err)):
		log.Warn("request to the nodes failed; retrying", "err", err)
	}
}

// setDown reports whether it changed the state. It ignores a call that began before the last change, whose result may
// be out of date.
func (r *Reachability) setDown(start time.Time, isDown bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isDown == isDown || start.Before(r.changedAt) {
		return false
	}
	r.isDown = isDown
	r.changedAt = time.Now()
	return true
}

// isRefusalDue reports whether to log a refusal now, and if so starts a new interval.
func (r *Reachability) isRefusalDue(code jobs.Code) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.refusedAt[code]) < refusalInterval {
		return false
	}
	r.refusedAt[code] = time.Now()
	return true
}
