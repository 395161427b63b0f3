package hashjobs

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"workmanager/jobs"
	"workmanager/web/api"
)

// cache holds the newest results of hash jobs, so that a repeated job completes at once. Long chains are also indexed
// by v1 alone, so that a longer job can resume from a shorter job's result. A ring evicts the oldest entry. The cache
// is in memory, because a disk index over random v1 values would cost more than the rest of a completion. It is safe
// for concurrent use.
type cache struct {
	mu         sync.Mutex // guards the fields up to max
	index      map[resultKey]int32
	ends       map[chainKey][]uint64 // lengths of the cached results of at least minPrefix iterations, ascending
	ring       []cacheEntry
	next       int                    // index in ring of the entry to overwrite next
	dropped    map[resultKey]struct{} // keys removed while the cache is being preloaded; nil at other times
	allDropped bool                   // the cache was cleared while it was being preloaded

	max          int
	perOwner     bool // results are not shared between owners
	hits, misses atomic.Uint64
	resumed      atomic.Uint64 // jobs that resumed from a shorter chain

	predatesQuarantine func(time.Time) bool // called with mu held
}

const (
	// minPrefix is the shortest chain to resume from. A shorter chain would save only a few milliseconds, which is not
	// worth an entry in cache.ends. Tiny jobs, which are the most numerous, thus avoid the cost of that index.
	minPrefix = 10_000
	// maxPrefixes bounds the indexed results per chain. At the limit, the result closest to its
	// predecessor is removed.
	maxPrefixes = 32
)

// resultKey is the key of a result. It includes the owner if clients see only their own jobs. Otherwise an immediate
// response would reveal that another client has submitted the same data, and so let inputs be guessed.
type resultKey struct {
	chainKey
	iterations uint64
}

// chainKey identifies all jobs over the same data.
type chainKey struct {
	v1    jobs.Value
	owner string // empty if results are shared between owners
}

type cacheEntry struct {
	key       resultKey
	value     jobs.Value
	createdAt int64 // of the job, in Unix microseconds
	verified  bool
	used      bool
}

// newCache returns a cache of up to max results; 0 disables caching. With perOwner, results are not
// shared between owners.
func newCache(max int, perOwner bool, predatesQuarantine func(time.Time) bool) *cache {
	return &cache{
		index: map[resultKey]int32{}, ends: map[chainKey][]uint64{},
		max: max, perOwner: perOwner, predatesQuarantine: predatesQuarantine,
	}
}

// isSuspect reports whether a quarantined worker may have computed a result, which no new job may then use.
func (c *cache) isSuspect(e *cacheEntry) bool {
	return !e.verified && c.predatesQuarantine(time.UnixMicro(e.createdAt))
}

func (c *cache) status() api.CacheStatus {
	return api.CacheStatus{
		Enabled: c.max > 0, Entries: c.len(), Max: c.max, Resumed: c.resumed.Load(), Hits: c.hits.Load(), Misses: c.misses.Load(),
	}
}

func (c *cache) chainOf(j jobs.Job) chainKey {
	if !c.perOwner {
		return chainKey{v1: j.V1}
	}
	return chainKey{j.V1, j.Owner}
}

// get returns the cached result for a job, or nil on a miss.
func (c *cache) get(j jobs.Job) *jobs.Value {
	if c.max == 0 || j.Iterations == 1 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	i, ok := c.index[resultKey{c.chainOf(j), j.Iterations}]
	if !ok || c.isSuspect(&c.ring[i]) {
		c.misses.Add(1)
		return nil
	}
	c.hits.Add(1)
	v := c.ring[i].value
	return &v
}

// prefix returns the furthest cached result before the end of a job's chain, or false.
func (c *cache) prefix(j jobs.Job) (jobs.Progress, bool) {
	if c.max == 0 || j.Iterations <= minPrefix {
		return jobs.Progress{}, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	key := c.chainOf(j)
	ends := c.ends[key]
	i, _ := slices.BinarySearch(ends, j.Iterations)
	for _, n := range slices.Backward(ends[:i]) {
		if e := &c.ring[c.index[resultKey{key, n}]]; !c.isSuspect(e) {
			c.resumed.Add(1)
			return jobs.Progress{Done: n, Value: e.value}, true
		}
	}
	return jobs.Progress{}, false
}

// addChainLength indexes a result by chain. c.mu must be held.
func (c *cache) addChainLength(w resultKey) {
	if w.iterations < minPrefix {
		return
	}

	ends := c.ends[w.chainKey]
	i, _ := slices.BinarySearch(ends, w.iterations)
	ends = slices.Insert(ends, i, w.iterations)

	if len(ends) > maxPrefixes {
		// The last result is never removed, because it is the furthest.
		least := 1
		for k := 2; k < len(ends)-1; k++ {
			if ends[k]-ends[k-1] < ends[least]-ends[least-1] {
				least = k
			}
		}
		ends = slices.Delete(ends, least, least+1)
	}

	c.ends[w.chainKey] = ends
}

func (c *cache) removeChainLength(w resultKey) {
	ends := c.ends[w.chainKey]
	i, found := slices.BinarySearch(ends, w.iterations)
	switch {
	case !found:
	case len(ends) == 1:
		delete(c.ends, w.chainKey)
	default:
		c.ends[w.chainKey] = slices.Delete(ends, i, i+1)
	}
}

// put caches a job's result. It skips jobs of a single iteration, whose result is v1 and is stored in the job.
func (c *cache) put(j jobs.Job) {
	if c.max == 0 || j.Iterations == 1 || j.Purged || j.Rank != jobs.Completed {
		return
	}

	w := resultKey{c.chainOf(j), j.Iterations}
	entry := cacheEntry{key: w, value: j.Result, createdAt: j.CreatedAt.UnixMicro(), verified: j.Verified, used: true}

	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.dropped[w]; ok || c.allDropped {
		return
	}
	if i, ok := c.index[w]; ok {
		c.ring[i] = entry // the verifier may have corrected the value
		return
	}

	if len(c.ring) < c.max {
		c.ring = append(c.ring, cacheEntry{})
		c.next = len(c.ring) - 1
	}
	if c.next >= len(c.ring) {
		c.next = 0
	}
	if old := &c.ring[c.next]; old.used {
		delete(c.index, old.key)
		c.removeChainLength(old.key)
	}

	c.ring[c.next] = entry
	c.index[w] = int32(c.next)
	c.addChainLength(w)
	c.next++
}

// drop removes the result of a job and erases its bytes.
func (c *cache) drop(j jobs.Job) {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := resultKey{c.chainOf(j), j.Iterations}
	if c.dropped != nil {
		c.dropped[w] = struct{}{}
	}
	if i, ok := c.index[w]; ok {
		delete(c.index, w)
		c.removeChainLength(w)
		c.ring[i] = cacheEntry{}
	}
}

// clear empties the cache. It is needed after a purge at the peer, because a purged row no longer identifies its cache
// entry.
func (c *cache) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.ring)
	c.index, c.ends, c.ring, c.next = map[resultKey]int32{}, map[chainKey][]uint64{}, nil, 0
	c.allDropped = c.dropped != nil
}

// preload caches the results that read passes to put. It records removals meanwhile, so that reading an older disk
// snapshot does not restore the removed entries.
func (c *cache) preload(read func(put func(jobs.Job)) error) error {
	c.mu.Lock()
	c.dropped = map[resultKey]struct{}{}
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.dropped, c.allDropped = nil, false
	}()
	return read(c.put)
}

func (c *cache) len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.index)
}
