package wire

import (
	"net/url"
	"strconv"
	"strings"

	"workmanager/jobs"
	"workmanager/web/api"
)

// Usages has the usage of each reported job. Like Timings, Usages are sent in a header, api.HeaderUsage.
type Usages []jobs.Usage

// maxExactInteger is the largest integer that every client decodes exactly from JSON.
const maxExactInteger = 1 << 53

// At returns the usage of the i-th report, which is zero if unknown.
func (all Usages) At(i int) jobs.Usage {
	if i >= len(all) {
		return jobs.Usage{}
	}
	return all[i]
}

// String returns "CPU+MEMORY+SLOT+HOST" for each report, separated by commas. CPU is in microseconds and
// MEMORY in bytes. "+HOST" is omitted if the previous usage has the same host. A value out of range
// is sent as unknown, so that a node never refuses an output because of its usage.
func (all Usages) String() string {
	var b []byte
	host := ""
	for _, u := range all {
		if u != (jobs.Usage{}) {
			b = append(appendRounded(b, u.CPUSeconds*1e6, maxExactInteger), '+')
			b = append(appendRounded(b, float64(u.MaxRSSBytes), maxExactInteger), '+')
			b = appendRounded(b, float64(u.Slot), jobs.MaxSlot)
			if u.Host != host {
				host = u.Host
				b = append(append(b, '+'), url.PathEscape(jobs.CleanHost(host))...)
			}
		}
		b = append(b, ',')
	}
	return strings.TrimRight(string(b), ",")
}

// appendRounded appends v rounded to an integer, or 0 if v is out of range.
func appendRounded(b []byte, v, limit float64) []byte {
	if v > 0 && v <= limit {
		return strconv.AppendInt(b, int64(v+0.5), 10)
	}
	return append(b, '0')
}

// ParseUsages is the inverse of Usages.String. An empty or missing number is unknown.
func ParseUsages(header string) (Usages, error) {
	if header == "" {
		return nil, nil
	}

	var all Usages
	host := ""
	for item := range strings.SplitSeq(header, ",") {
		if item = strings.TrimSpace(item); item == "" {
			all = append(all, jobs.Usage{})
			continue
		}

		var numbers [3]uint64
		rest, hasMore := item, true
		for i, limit := range [...]uint64{maxExactInteger, maxExactInteger, jobs.MaxSlot} {
			var text string
			text, rest, hasMore = strings.Cut(rest, "+")
			if text == "" {
				continue
			}
			var err error
			if numbers[i], err = strconv.ParseUint(text, 10, 64); err != nil || numbers[i] > limit {
				return nil, errUsage(item, "%q is not a whole number from 0 to %d", jobs.Clip(text), limit)
			}
		}

		if hasMore {
			var err error
			if host, err = url.PathUnescape(rest); err != nil || host != jobs.CleanHost(host) {
				return nil, errUsage(item, "the host is not percent-encoded text of at most %d bytes", jobs.MaxHostBytes)
			}
		}

		all = append(all, jobs.Usage{CPUSeconds: float64(numbers[0]) / 1e6, MaxRSSBytes: int64(numbers[1]), Slot: int(numbers[2]), Host: host})
	}

	return all, nil
}

func errUsage(item, format string, args ...any) error {
	return jobs.Errorf(jobs.CodeMalformed, "invalid %s %q: "+format+"; give CPU+MEMORY+SLOT+HOST in microseconds and bytes, for example 950000+52428800+1+h1",
		append([]any{api.HeaderUsage, jobs.Clip(item)}, args...)...)
}
