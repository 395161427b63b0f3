package ec2

import (
	"maps"
	"slices"
	"time"
)

// billMemory is how long an instance that was billed is remembered: longer than EC2
// lists one that has ended.
const billMemory = 3 * time.Hour

// bill is a UTC day's cost of the ended instances. The bill is stored, since the daily budget must
// hold although the scheduler forgets an instance two hours after termination, and a node may restart.
type bill struct {
	day      time.Time
	dollars  float64
	unpriced bool                 // the price of some is not known
	billed   map[string]time.Time // instances in it, since when
}

// add bills an instance, once. unpriced means that its price is unknown.
func (b *bill) add(now time.Time, id string, dollars float64, without bool) {
	b.startDay(now)
	if _, twice := b.billed[id]; twice {
		return
	}
	if b.billed == nil {
		b.billed = map[string]time.Time{}
	}
	b.billed[id], b.dollars, b.unpriced = now, b.dollars+dollars, b.unpriced || without
}

// startDay resets the bill on a new day, and forgets old instances. It ignores a clock
// that went back.
func (b *bill) startDay(now time.Time) {
	if day := dayOf(now); day.After(b.day) {
		b.day, b.dollars, b.unpriced = day, 0, false
	}
	for id, at := range b.billed {
		switch {
		case at.IsZero(): // restored
			b.billed[id] = now
		case now.Sub(at) > billMemory:
			delete(b.billed, id)
		}
	}
}

func dayOf(now time.Time) time.Time { return now.UTC().Truncate(24 * time.Hour) }

// savedBill is the stored form of a bill.
type savedBill struct {
	Day       time.Time `json:"day"`
	Dollars   float64   `json:"dollars"`
	Without   bool      `json:"without,omitempty"`
	Instances []string  `json:"instances,omitempty"`
}

func (b *bill) save() *savedBill {
	if b.day.IsZero() {
		return nil
	}
	return &savedBill{Day: b.day, Dollars: b.dollars, Without: b.unpriced, Instances: slices.Sorted(maps.Keys(b.billed))}
}

func (b *bill) restore(s *savedBill) {
	if s == nil || !(s.Dollars >= 0) {
		return
	}
	b.day, b.dollars, b.unpriced, b.billed = dayOf(s.Day), s.Dollars, s.Without, map[string]time.Time{}
	for _, id := range s.Instances {
		b.billed[id] = time.Time{}
	}
}

// cost returns an instance's cost for this UTC day, and whether the price is unknown.
func (s *Scheduler) cost(now time.Time, m *machine) (dollars float64, without bool) {
	end, midnight := now, dayOf(now)
	switch {
	case m.dead():
		end = m.endedAt
	case !now.Before(m.presumedUntil):
		end = m.seenAt
	}
	if m.LaunchedAt.IsZero() || end.Before(midnight) {
		return 0, false
	}
	ran := end.Sub(m.LaunchedAt)
	if m.LaunchedAt.Before(midnight) {
		ran = end.Sub(midnight)
	} else {
		ran = max(ran, s.cfg.minAge())
	}
	return m.price * ran.Hours(), m.price <= 0
}

// addToBill enters an instance that has ended.
func (s *Scheduler) addToBill(now time.Time, m *machine) {
	dollars, without := s.cost(now, m)
	s.bill.add(now, m.ID, dollars, without)
}

// spent returns the dollars of this UTC day of instances with a known price, and
// whether there were others.
func (s *Scheduler) spent(now time.Time) (sum float64, without bool) {
	s.bill.startDay(now)
	sum, without = s.bill.dollars, s.bill.unpriced
	for id, m := range s.machines {
		if _, billed := s.bill.billed[id]; !billed {
			dollars, unknown := s.cost(now, m)
			sum, without = sum+dollars, without || unknown
		}
	}
	return sum, without
}
