package sim

import (
	"math/rand/v2"

	"workmanager/jobs"
	peersync "workmanager/sync"
)

// peerBoot returns jobs.ResultsQuery.PeerBoot for a node. The simulated nodes have no addresses, so it
// checks the state of the session, where a real node calls Engine.Connected.
func peerBoot(e *peersync.Engine) jobs.ID {
	if p := e.Peer(); p.Session != peersync.SessionDown {
		return p.Boot
	}
	return jobs.ID{}
}

// pageFunc reads up to limit items of a feed at node i, and advances the reader's cursor.
type pageFunc func(i, limit int) (more bool)

// reachesEnd reads a feed that no longer changes, at both nodes, and reports whether the reader gets
// the last page of each. The page size is random, and so is whether the reader alternates or
// changes nodes at random. The parameter items is the most entries that a node can have. The reader may see each
// entry once per node, so reachesEnd gives up after more pages than that would take.
func reachesEnd(rng *rand.Rand, items int, read pageFunc) bool {
	limit, alternates := 1+rng.IntN(10), rng.IntN(2) == 0
	var pages [2]int
	var isAtEnd [2]bool
	for i := rng.IntN(2); isAtEnd != [2]bool{true, true}; {
		isAtEnd[i] = !read(i, limit)
		if !isAtEnd[i] {
			pages[i]++
		}
		if pages[i] > items/limit {
			return false
		}
		if alternates || rng.IntN(2) == 0 {
			i = 1 - i
		}
	}
	return true
}
