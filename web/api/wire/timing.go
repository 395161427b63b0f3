package wire

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// Timings records when a worker ran each reported job, relative to the lease; an element is nil if
// unknown. Timings are sent in api.HeaderTiming.
type Timings []*jobs.Timing

// At returns the timing of the i-th report, or nil.
func (all Timings) At(i int) *jobs.Timing {
	if i >= len(all) {
		return nil
	}
	return all[i]
}

// String returns "WAIT+DURATION" in microseconds for each report, separated by commas.
func (all Timings) String() string {
	var b []byte
	for _, t := range all {
		if t != nil {
			b = append(strconv.AppendInt(b, max(t.Wait.Microseconds(), 0), 10), '+')
			b = strconv.AppendInt(b, max(t.Duration.Microseconds(), 0), 10)
		}
		b = append(b, ',')
	}
	return strings.TrimRight(string(b), ",")
}

// ParseTimings is the inverse of Timings.String.
func ParseTimings(header string) (Timings, error) {
	if header == "" {
		return nil, nil
	}
	var all Timings
	for item := range strings.SplitSeq(header, ",") {
		if item = strings.TrimSpace(item); item == "" {
			all = append(all, nil)
			continue
		}
		const bits = 53 // 2^53 microseconds still fit in a time.Duration
		first, second, _ := strings.Cut(item, "+")
		wait, waitErr := strconv.ParseUint(first, 10, bits)
		duration, err := strconv.ParseUint(second, 10, bits)
		if waitErr != nil || err != nil {
			return nil, jobs.Errorf(jobs.CodeMalformed, "invalid %s %q; give WAIT+DURATION in microseconds, for example 2500+1000000", api.HeaderTiming, jobs.Clip(item))
		}
		all = append(all, &jobs.Timing{Wait: time.Duration(wait) * time.Microsecond, Duration: time.Duration(duration) * time.Microsecond})
	}
	return all, nil
}

// Unstarted has an element for each report in a request, which is true if the job was never passed to a handler or
// program. Like Timings, it is sent in a header, api.HeaderUnstarted.
type Unstarted []bool

// At reports whether the job of report i is unstarted.
func (u Unstarted) At(i int) bool { return i < len(u) && u[i] }

// String returns the header's value, such as "0,1,1", or "" if no job is unstarted.
func (u Unstarted) String() string {
	if !slices.Contains(u, true) {
		return ""
	}
	items := make([]string, len(u))
	for i, isUnstarted := range u {
		items[i] = "0"
		if isUnstarted {
			items[i] = "1"
		}
	}
	return strings.Join(items, ",")
}

// ParseUnstarted is the inverse of Unstarted.String.
func ParseUnstarted(header string) (Unstarted, error) {
	if header == "" {
		return nil, nil
	}
	var u Unstarted
	for item := range strings.SplitSeq(header, ",") {
		item = strings.TrimSpace(item)
		if item != "0" && item != "1" {
			return nil, jobs.Errorf(jobs.CodeMalformed, "invalid %s %q; give 0 or 1 for each report, separated by commas", api.HeaderUnstarted, jobs.Clip(item))
		}
		u = append(u, item == "1")
	}
	return u, nil
}
