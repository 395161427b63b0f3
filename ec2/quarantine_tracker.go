package ec2

import "time"

// leaseReportTTL is how long the leases in a quarantined worker's last report still count. The nodes reject the worker's
// new reports, so a report that is older than leaseReportTTL predates the quarantine.
const leaseReportTTL = 5 * time.Second

// quarantineTracker keeps the fleet from endlessly replacing workers that the nodes quarantine for suspected wrong results.
type quarantineTracker struct {
	env
	pauseLaunches func(until time.Time, why pauseReason)
	count         int       // workers in a row that were quarantined
	lastAt        time.Time // when count last grew
}

// observe records which workers are quarantined. After failLimit quarantines in a row, which suggests a
// systematic fault, launches pause and then resume one at a time.
func (t *quarantineTracker) observe(now time.Time, d Demand) {
	for id, m := range inOrder(t.inventory.machines) {
		why, quarantined := d.Quarantined[id]
		m.quarantined = ""
		switch {
		case quarantined:
			m.quarantined = why
			if why == "" {
				m.quarantined = "no reason was given"
			}
			if m.worker != nil && m.worker.Leases > 0 && now.Sub(m.worker.SeenAt) > leaseReportTTL {
				w := *m.worker
				w.Leases, w.Remaining = 0, 0
				m.worker = &w
			}
			t.add(now, m)
		case m.countedUnhealthy:
			// An operator has lifted the quarantine.
			m.countedUnhealthy, t.count = false, max(t.count-1, 0)
		case t.count > 0 && t.isProven(now, m):
			t.count = 0
		}
	}
	if now.Sub(t.lastAt) > maxAge {
		t.count = 0
	}
}

func (t *quarantineTracker) add(now time.Time, m *machine) {
	if m.countedUnhealthy {
		return
	}
	m.countedUnhealthy = true
	t.count, t.lastAt = t.count+1, now
	if t.count >= failLimit {
		t.pauseLaunches(now.Add(launchPauseTime), pausef("%d workers in a row were quarantined, the last for: %s", t.count, m.quarantined))
	}
}

// isProven reports whether an instance launched after the last quarantine has worked for registerLimit, which is long
// enough for a fault to show.
func (t *quarantineTracker) isProven(now time.Time, m *machine) bool {
	return t.isUnproven(m) && m.worker != nil && m.worker.Leased && now.Sub(m.worker.LeasedAt) >= t.cfg.Scaled(registerLimit)
}

// isUnproven reports whether an instance can show that a series of quarantines has ended: it is alive, is not
// quarantined, and was launched after the latest quarantine, and the count is still above zero.
func (t *quarantineTracker) isUnproven(m *machine) bool {
	return t.count > 0 && !m.isDead() && m.quarantined == "" && m.launchedAt.After(t.lastAt)
}
