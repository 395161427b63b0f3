package hashjobs

import (
	"crypto/sha512"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"workmanager/jobs"
)

func noQuarantine(time.Time) bool { return false }

// TestCacheModel compares the cache, with its bounds, with a list of all puts.
func TestCacheModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for round := range 200 {
		c := newCache(1+rng.IntN(60), round%2 == 1, noQuarantine)
		known := map[resultKey]jobs.Value{} // ever put and not dropped
		at := func(n uint64) jobs.Value { return jobs.Value{byte(n), byte(n >> 8), byte(n >> 16), 1} }
		for range 300 {
			w := resultKey{chainKey{v1: jobs.Value{byte(rng.IntN(3))}}, minPrefix - 5 + rng.Uint64N(60)}
			owner := []string{"", "alice", "bob"}[rng.IntN(3)]
			if c.perOwner {
				w.owner = owner
			}
			if rng.IntN(3) == 0 {
				w.iterations = 2 + rng.Uint64N(1<<40)
			}
			switch rng.IntN(10) {
			case 0:
				c.drop(jobs.Job{V1: w.v1, Iterations: w.iterations, Owner: owner})
				delete(known, w)
			case 1:
				if rng.IntN(30) == 0 {
					c.clear()
					clear(known)
				}
			case 2, 3, 4, 5, 6:
				v := at(w.iterations)
				c.put(jobs.Job{Owner: owner, V1: w.v1, Iterations: w.iterations, Rank: jobs.Completed, Result: v, DoneAt: time.Now()})
				known[w] = v
			}
			j := jobs.Job{V1: w.v1, Iterations: w.iterations, Owner: owner}
			if v := c.get(j); v != nil && known[w] != *v {
				t.Fatalf("round %d: the value of %d is not known to %q", round, w.iterations, owner)
			}
			p, ok := c.prefix(j)
			if ok && (p.Done >= w.iterations || p.Done < minPrefix || known[resultKey{w.chainKey, p.Done}] != p.Value || p.Value != at(p.Done)) {
				t.Fatalf("round %d: prefix of %d is %+v, which is not known", round, w.iterations, p)
			}
			if !ok {
				for _, n := range c.ends[w.chainKey] {
					if n < w.iterations && w.iterations > minPrefix {
						t.Fatalf("round %d: no prefix of %d, %d is there", round, w.iterations, n)
					}
				}
			}
		}
		places := 0
		for of, ends := range c.ends {
			if len(ends) == 0 || len(ends) > maxPrefixes {
				t.Fatalf("round %d: %d places of one chain", round, len(ends))
			}
			for _, n := range ends {
				if _, ok := c.index[resultKey{of, n}]; !ok {
					t.Fatalf("round %d: %d is a place of a value that is gone", round, n)
				}
			}
			places += len(ends)
			furthest := uint64(0)
			for w := range c.index {
				if w.chainKey == of {
					furthest = max(furthest, w.iterations)
				}
			}
			if ends[len(ends)-1] != furthest {
				t.Fatalf("round %d: the furthest place is %d, want %d", round, ends[len(ends)-1], furthest)
			}
		}
		if places > c.max {
			t.Fatalf("round %d: %d places, %d results", round, places, c.max)
		}
	}
}

// BenchmarkCachePut measures caching a result: of a tiny job, and of one that others may
// resume from.
func BenchmarkCachePut(b *testing.B) {
	for _, n := range []uint64{2, minPrefix} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			c := newCache(65_536, false, noQuarantine)
			var seed [8]byte
			for i := range b.N {
				seed[0], seed[1], seed[2] = byte(i), byte(i>>8), byte(i>>16)
				c.put(jobs.Job{V1: sha512.Sum512(seed[:]), Iterations: n, Rank: jobs.Completed})
			}
		})
	}
}
