package verify

import (
	"cmp"
	"hash/maphash"
	"iter"
	"slices"
	"time"
	"unsafe"

	"workmanager/jobs"
	"workmanager/jobs/hash/hashlease"
	"workmanager/jobs/quarantine"
)

const (
	// maxReports is the number of results remembered per worker. It far exceeds the gap between two samples.
	maxReports = 16384
	// historyBytes bounds the results of all workers. That is room for maxReports of about 20 workers.
	historyBytes = 32 << 20

	numBuckets  = 1024
	bucketBytes = historyBytes / numBuckets
	// compactedBytes leaves a bucket room to grow by an eighth, and for the allocator's rounding.
	compactedBytes = bucketBytes / 16 * 13
	resultBytes    = int(unsafe.Sizeof(result{}))
)

// result is a value that a worker was the first to report.
type result struct {
	id                 jobs.ID
	print              uint64            // keyed fingerprint of the value, for comparisons
	displayFingerprint quarantine.Print  // fingerprint for operators
	from               *hashlease.Origin // nil if the lease began at v1
	worker             *workerRecord
	number             int64 // position among the worker's results
}

// age returns how many results the worker has reported since.
func (r *result) age() int64 { return r.worker.lastResult - r.number }

func (r *result) isForgotten() bool { return r.age() >= maxReports }

func (r *result) originBytes() int {
	if r.from == nil {
		return 0
	}
	return int(unsafe.Sizeof(*r.from)) + cap(r.from.Trail)*int(unsafe.Sizeof(hashlease.Claim{}))
}

// history is a hash table of the workers' latest results. A map would take twice the memory.
type history struct {
	seed    maphash.Seed
	buckets [numBuckets]bucket
}

type bucket struct {
	results     []result
	originBytes int
}

func (h *history) bucketOf(id jobs.ID) *bucket {
	return &h.buckets[maphash.Bytes(h.seed, id[:])%numBuckets]
}

// add records r as its worker's latest result.
func (h *history) add(r result) {
	r.worker.lastResult++
	r.number = r.worker.lastResult

	b := h.bucketOf(r.id)
	size := cap(b.results)*resultBytes + b.originBytes + r.originBytes()
	if len(b.results) == cap(b.results) || size > bucketBytes {
		b.compact(r.worker.at)
	}
	b.results = append(b.results, r)
	b.originBytes += r.originBytes()
}

// compact makes room. If it must drop results, it takes them from the longest histories, and above all from workers
// that have been silent, as ended instances are.
func (b *bucket) compact(now time.Time) {
	live := slices.DeleteFunc(b.results, func(r result) bool { return r.isForgotten() })
	staleness := func(r *result) int64 {
		silentMinutes := max(now.Unix()-r.worker.at.Unix(), 0) / 60
		return r.age() * (1 + silentMinutes)
	}
	slices.SortFunc(live, func(x, y result) int { return cmp.Compare(staleness(&x), staleness(&y)) })

	n := 0
	for b.originBytes = 0; n < len(live) && n*resultBytes+b.originBytes < compactedBytes; n++ {
		b.originBytes += live[n].originBytes()
	}
	b.results = append(make([]result, 0, n+n/8+4), live[:n]...)
}

// all yields the results that are not forgotten.
func (b *bucket) all() iter.Seq[*result] {
	return func(yield func(*result) bool) {
		for i := range b.results {
			if r := &b.results[i]; !r.isForgotten() && !yield(r) {
				return
			}
		}
	}
}
