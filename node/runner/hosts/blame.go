package hosts

import "time"

// outageFilter distinguishes a broken machine from an outage of something that all machines need. In
// both cases, the failed jobs later succeed on another machine.
type outageFilter struct {
	successAt time.Time            // the latest start of a successful attempt
	countedAt map[string]time.Time // time of the last failure that counted against each machine
}

func (f *outageFilter) addSuccess(start time.Time) {
	if start.After(f.successAt) {
		f.successAt = start
	}
}

// countsAgainst records a failure, and reports whether it counts against the machine. It does only if a successful
// attempt has begun since the machine's last failure that counted, so one outage counts at most once per machine.
func (f *outageFilter) countsAgainst(machine string, now time.Time) bool {
	if !f.successAt.After(f.countedAt[machine]) {
		return false
	}
	if f.countedAt == nil {
		f.countedAt = map[string]time.Time{}
	}
	f.countedAt[machine] = now
	return true
}
