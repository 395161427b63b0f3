package replica

import (
	"slices"
	"time"
)

// startBuckets is the number of buckets per period of a rate. Starts are recorded only by bucket, so a start
// may count against the rate for too long, by at most the width of a bucket.
const startBuckets = 128

// Starts is a number of attempts that started at least Age ago. Ages, unlike times, mean the same at both nodes.
type Starts struct {
	Age   time.Duration `json:"age"`
	Count int           `json:"count"`
}

// startLog lists the recent starts of attempts, oldest first, in bounded memory.
type startLog []startBucket

// startBucket counts the starts from first to last, as if all had happened at last.
type startBucket struct {
	first, last time.Time
	count       int
}

// add returns the log with n more starts at the given time.
func (s startLog) add(at time.Time, n int, period time.Duration) startLog {
	if len(s) == 0 || at.Sub(s[len(s)-1].first) > period/startBuckets {
		return append(s, startBucket{at, at, n})
	}
	b := &s[len(s)-1]
	b.count += n
	if at.After(b.last) {
		b.last = at
	}
	return s
}

// after returns the starts after t.
func (s startLog) after(t time.Time) startLog {
	for len(s) > 0 && !s[0].last.After(t) {
		s = s[1:]
	}
	return s
}

func (s startLog) total() (n int) {
	for _, b := range s {
		n += b.count
	}
	return n
}

// union merges two logs. For any time t, the number of starts after t in the result is the larger of those in
// s and other. It is not their sum, because both nodes record the same starts.
func (s startLog) union(other startLog, period time.Duration) startLog {
	var newestFirst, merged startLog
	var ours, theirs, total int
	for len(s) > 0 || len(other) > 0 {
		var b startBucket
		if s.endsAfter(other) {
			b, s = s[len(s)-1], s[:len(s)-1]
			ours += b.count
		} else {
			b, other = other[len(other)-1], other[:len(other)-1]
			theirs += b.count
		}
		b.count = max(ours, theirs) - total
		if b.count > 0 {
			total += b.count
			newestFirst = append(newestFirst, b)
		}
	}
	for _, b := range slices.Backward(newestFirst) {
		merged = merged.add(b.last, b.count, period)
	}
	return merged
}

// endsAfter reports whether s has a later start than other. An empty log ends before any other.
func (s startLog) endsAfter(other startLog) bool {
	if len(s) == 0 || len(other) == 0 {
		return len(s) > 0
	}
	return s[len(s)-1].last.After(other[len(other)-1].last)
}
