package store

import (
	"context"
	"maps"
	"time"

	"workmanager/jobs"
)

// This file counts the jobs that an active snooze or a limit per label blocks, for the status and the demand.

// Blockage applies a kind's active snoozes and its limit per label to a number of due jobs. An empty owner matches all.
// No job of a paused kind counts as blocked, since it waits for the end of the pause.
func (s *TaskTable) Blockage(ctx context.Context, limits jobs.KindLimits, kind, owner string, due int64) (b jobs.Blockage, err error) {
	snoozes := map[labelKey]*jobs.ActiveSnooze{} // by labelKey.owner
	for name, snooze := range s.ActiveSnoozes(kind) {
		if owner == "" || owner == name {
			snoozes[ownerKey(name)] = snooze
			b.Snooze = laterSnooze(b.Snooze, snooze)
		}
	}

	pauses, err := s.registry.Pauses(ctx)
	if err != nil {
		return b, err
	}

	var room map[labelKey]int64 // the jobs that could start if there were no snoozes, by labelKey.owner
	switch {
	case due <= 0 || pauses.Of(kind) != nil:
		return b, nil
	case limits.Of(kind).HasPerLabel():
		room, b.MinSeconds, err = s.roomPerLabel(ctx, limits, kind, owner)
	case len(snoozes) > 0:
		room, err = s.readyByOwner(ctx, kind, owner, snoozes)
	default:
		return b, nil
	}

	b.Blocked, b.ExcludedFromDemand = due, due
	for of, n := range room {
		switch snooze, wasSnoozed := snoozes[of]; {
		case !wasSnoozed:
			b.Blocked -= n
			b.ExcludedFromDemand -= n
		case snooze == nil: // one job finds out whether the service has recovered
			b.Blocked -= n
			b.ExcludedFromDemand -= min(n, 1)
		}
	}
	b.Blocked, b.ExcludedFromDemand = max(b.Blocked, 0), max(b.ExcludedFromDemand, 0)

	if b.Snooze != nil && b.Blocked > 0 {
		b.MinSeconds = max(b.MinSeconds, b.Snooze.Until.Sub(s.LeaseTime()).Seconds())
	}
	return b, err
}

// roomPerLabel counts the ready jobs that the limit per label allows to start, by labelKey.owner. It also estimates how long
// the largest label needs at that limit.
func (s *TaskTable) roomPerLabel(ctx context.Context, limits jobs.KindLimits, kind, owner string) (_ map[labelKey]int64, seconds float64, _ error) {
	limit := limits.Of(kind)
	leased, err := s.LeasedByLabel(ctx, limits, limit.Kind)
	if err != nil {
		return nil, 0, err
	}

	room, largest, only := map[labelKey]int64{}, 0, ownerKey(owner)
	s.labels.withReady(kind, func(r *readyLabels) {
		for l, ready := range r.total {
			if owner == "" || l.owner() == only {
				room[l.owner()] += int64(min(ready, max(limit.PerLabel-leased(int64(l)), 0)))
				largest = max(largest, ready)
			}
		}
	})
	return room, s.Kind(kind).Seconds * float64(largest) / float64(limit.PerLabel), nil
}

// readyByOwner counts the ready jobs of a kind by labelKey.owner. For an owner in snoozes, or whose ready jobs cannot be
// counted quickly, it returns the open jobs.
func (s *TaskTable) readyByOwner(ctx context.Context, kind, only string, snoozes map[labelKey]*jobs.ActiveSnooze) (map[labelKey]int64, error) {
	counts, err := s.CountsByOwner(ctx, []string{kind})
	if err != nil {
		return nil, err
	}

	ready := map[labelKey]int64{}
	for owner, c := range counts[kind] {
		isSelected := only == "" || owner == only
		if c.Open == 0 || !isSelected {
			continue
		}
		of := ownerKey(owner)
		ready[of] = c.Open
		if _, wasSnoozed := snoozes[of]; wasSnoozed || owner == "" {
			continue
		}

		n, isExact, err := s.CountReady(ctx, kind, owner)
		if err != nil {
			return nil, err
		}
		if isExact {
			ready[of] = n
		}
	}
	return ready, nil
}

// CountReady counts an owner's ready jobs of a kind, unless there are too many.
func (s *TaskTable) CountReady(ctx context.Context, kind, owner string) (total int64, isExact bool, _ error) {
	classes, err := s.ReadyNeeds(ctx, kind, owner)
	if err != nil {
		return 0, false, err
	}
	for _, needs := range classes {
		n, err := s.CountReadyOf(ctx, kind, owner, needs.Class())
		if err != nil || n == MaxReadyCount {
			return 0, false, err
		}
		total += n
	}
	return total, true, nil
}

// ObserveBlockages ends the probations that are over, and notes the kinds in which every ready job's label is full. Call
// it several times a second.
func (s *TaskTable) ObserveBlockages(ctx context.Context) error {
	s.snoozes.prune(s.LeaseTime(), func(kind string) bool { return s.Kind(kind).Queued > 0 })

	limits, err := s.registry.Limits(ctx)
	if err != nil {
		return err
	}
	s.labels.readyMu.RLock()
	counted := maps.Clone(s.labels.ready)
	s.labels.readyMu.RUnlock()

	for kind, ready := range counted {
		isFull, err := s.areLabelsFull(ctx, limits, kind)
		if err != nil {
			return err
		}
		// The attempts between two snoozes fill the labels too, but must not restart the age.
		if isFull && s.SnoozedSince(kind).IsZero() {
			s.labels.readyMu.Lock()
			ready.fullAt = s.LeaseTime()
			s.labels.readyMu.Unlock()
		}
	}
	return nil
}

// areLabelsFull reports whether a kind has ready jobs, and the limit per label blocks them all.
func (s *TaskTable) areLabelsFull(ctx context.Context, limits jobs.KindLimits, kind string) (areFull bool, _ error) {
	limit := limits.Of(kind)
	if !limit.HasPerLabel() || s.Kind(kind).Queued == 0 {
		return false, nil
	}
	leased, err := s.LeasedByLabel(ctx, limits, limit.Kind)
	if err != nil {
		return false, err
	}

	s.labels.withReady(kind, func(r *readyLabels) {
		for l := range r.total {
			areFull = leased(int64(l)) >= limit.PerLabel
			if !areFull {
				return
			}
		}
	})
	return areFull, nil
}

// fullAt returns when the label of every ready job of a kind was last full, or the zero time.
func (lt *labelTable) fullAt(kind string) (at time.Time) {
	lt.withReady(kind, func(r *readyLabels) { at = r.fullAt })
	return at
}
