package store

import (
	"slices"
	"sync"
	"time"

	"workmanager/jobs"
)

const (
	// maxInvocations and maxStarted bound the invocations and running jobs. A client may use a quarter
	// (1/jobs.CallerShare) of each.
	maxInvocations = 1000
	maxStarted     = 64_000
	// An invocation without heartbeats is kept for silentTTL: the process may only be suspended, and
	// must still receive a cancellation. An ended invocation is kept until its leases have expired.
	silentTTL = 24 * time.Hour
	endedTTL  = 2 * time.Minute
)

// Heartbeats keeps the latest heartbeat of each invocation (a "workmanager run" process), in memory
// only. A run is one command over its inputs; resuming it, or starting it twice, adds an invocation.
// Time is an argument. Heartbeats is safe for concurrent use, and the zero value is empty.
type Heartbeats struct {
	mu              sync.Mutex  // guards the rest
	all             []heartbeat // the oldest first
	abandonedBefore time.Time
}

type heartbeat struct {
	jobs.Invocation
	isLocal bool        // received from the process, not from the peer
	saved   jobs.Launch // how the process starts its programs, as stored on disk
}

// Heartbeats returns the heartbeats by which the store counts and lists running jobs.
func (s *Browser) Heartbeats() *Heartbeats { return &s.heartbeats }

// AbandonBefore makes leases from before t count as abandoned if their run has no live (still reporting) invocation.
func (h *Heartbeats) AbandonBefore(t time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.abandonedBefore = t
}

// Put records a heartbeat that was received at v.LastAt, and returns the state of its invocation.
func (h *Heartbeats) Put(v jobs.Invocation) (jobs.Invocation, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.put(heartbeat{Invocation: v, isLocal: true}, v.LastAt)
}

// put is called with h.mu held.
func (h *Heartbeats) put(b heartbeat, now time.Time) (jobs.Invocation, error) {
	h.expire(now)
	at := slices.IndexFunc(h.all, func(old heartbeat) bool { return old.InvocationKey == b.InvocationKey })
	if at >= 0 {
		old := &h.all[at]
		if old.Ended || b.LastAt.Before(old.LastAt) && !b.Ended {
			return old.Invocation, nil
		}
		b.FirstAt, b.saved, b.Cancelled = old.FirstAt, old.saved, b.Cancelled || old.Cancelled
		// Foreign is the run's ended jobs in the store minus those counted by the process. The process counts late,
		// so the minimum is the true value, unless another process has ended jobs meanwhile.
		if !slices.ContainsFunc(h.all, func(o heartbeat) bool {
			return o.ID != b.ID && o.SameRun(b.InvocationKey) && o.LastAt.After(old.LastAt)
		}) {
			b.Foreign = min(b.Foreign, old.Foreign)
		}
	}
	if err := h.checkRoom(&b, now); err != nil {
		return jobs.Invocation{}, err
	}
	if at >= 0 {
		h.all[at] = b
		return b.Invocation, nil
	}
	if len(h.all) >= maxInvocations { // checkRoom has found that some are not live
		oldest := slices.IndexFunc(h.all, func(old heartbeat) bool { return !old.IsLive(now) })
		h.all = slices.Delete(h.all, oldest, oldest+1)
	}
	h.all = append(h.all, b)
	return b.Invocation, nil
}

func (h *Heartbeats) expire(now time.Time) {
	h.all = slices.DeleteFunc(h.all, func(b heartbeat) bool {
		age := now.Sub(b.LastAt)
		return age > silentTTL || b.Ended && age > endedTTL
	})
	for i := range h.all {
		if !h.all[i].IsLive(now) {
			h.all[i].Running = nil
		}
	}
}

func (h *Heartbeats) checkRoom(b *heartbeat, now time.Time) error {
	for _, owner := range []string{"", b.Owner} {
		share, live, started := 1, 1, len(b.Running)
		if owner != "" {
			share = jobs.CallerShare
		}
		for i := range h.all {
			if o := &h.all[i]; o.IsLive(now) && o.InvocationKey != b.InvocationKey && (owner == "" || o.Owner == owner) {
				live, started = live+1, started+len(o.Running)
			}
		}
		if live > maxInvocations/share || started > maxStarted/share {
			return jobs.Errorf(jobs.CodeLimited, "too many active runs: %d with %d running jobs; the limits are %d and %d", live, started, maxInvocations/share, maxStarted/share).Retry(jobs.HeartbeatTTL)
		}
	}
	return nil
}

func (h *Heartbeats) Snapshot(now time.Time) jobs.Invocations {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.expire(now)
	s := jobs.Invocations{Now: now, AbandonedBefore: h.abandonedBefore}
	for _, b := range h.all {
		s.All = append(s.All, b.Invocation)
	}
	return s
}

// Cancel marks the invocations that a filter covers as cancelled, even without a recent heartbeat.
func (h *Heartbeats) Cancel(f *jobs.Filter) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range h.all {
		if b := &h.all[i]; !b.Ended && f.Covers(&b.Invocation) {
			b.Cancelled = true
		}
	}
}

// Export returns, for the peer, the recent heartbeats received directly and the cancelled invocations.
func (h *Heartbeats) Export(now time.Time) (recent []jobs.Invocation, cancelled []jobs.InvocationKey) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, b := range h.all {
		if b.isLocal && now.Sub(b.LastAt) < jobs.HeartbeatTTL {
			recent = append(recent, b.Invocation)
		}
		if b.Cancelled && !b.Ended {
			cancelled = append(cancelled, b.InvocationKey)
		}
	}
	return recent, cancelled
}

// Import merges the peer's Export, which the peer made at peerNow by its own clock.
func (h *Heartbeats) Import(recent []jobs.Invocation, cancelled []jobs.InvocationKey, peerNow, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, v := range recent {
		v.FirstAt, v.LastAt = now.Add(v.FirstAt.Sub(peerNow)), now.Add(min(v.LastAt.Sub(peerNow), 0))
		_, _ = h.put(heartbeat{Invocation: v}, now) // without room, the run is shown from its stored jobs
	}
	for i := range h.all {
		if b := &h.all[i]; slices.Contains(cancelled, b.InvocationKey) {
			b.Cancelled = true
		}
	}
}

// unsaved returns the recent invocations whose Launch is not on disk.
func (h *Heartbeats) unsaved(now time.Time) (out []jobs.Invocation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, b := range h.all {
		if b.Launch != b.saved && now.Sub(b.LastAt) < jobs.HeartbeatTTL {
			out = append(out, b.Invocation)
		}
	}
	return out
}

func (h *Heartbeats) markSaved(v *jobs.Invocation) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range h.all {
		if h.all[i].InvocationKey == v.InvocationKey {
			h.all[i].saved = v.Launch
		}
	}
}
