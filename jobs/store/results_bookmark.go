package store

import (
	"slices"

	"workmanager/jobs"
)

// A results cursor holds a position for each node, up to which the reader has seen that node's results. A
// position never becomes wrong, so a node copies the position for its peer into the next cursor, unless it knows
// a better one. Often it knows none: its position pairs (see results_peer_positions.go) are recorded only from the
// end of a backfill on, and do not cover a peer that was rebuilt or restarted during a partition. A cursor has at
// most two positions.

// Bookmark is a results cursor, resolved for one node. The simulator's store uses it too.
type Bookmark struct {
	After  jobs.RSeq // the reader has seen this node's results up to here
	IsLost bool      // the cursor has no valid position at this node, so After is 0

	boot     jobs.ID        // this node's current boot
	peerBoot jobs.ID        // zero unless the peer is connected
	peer     resultPosition // the cursor's position at the peer, or zero
}

// PairFunc maps a position in this node's results to one in the peer's. It returns the newest
// position pair (see results_peer_positions.go) at or below the given position, or zero values.
type PairFunc func(at jobs.RSeq) (peerBoot jobs.ID, covered jobs.RSeq, err error)

// ParseBookmark resolves the cursor of q against a node's boots, the history of its starts.
func ParseBookmark(q jobs.ResultsQuery, chain jobs.BootChain) (Bookmark, error) {
	b := Bookmark{boot: chain[len(chain)-1].ID, peerBoot: q.PeerBoot}
	if q.After == "" {
		return b, nil
	}
	positions, err := parseResultsCursor(q.After)
	if err != nil {
		return Bookmark{}, err
	}
	b.IsLost = true
	// After a disk loss both positions can be from unknown boots. The first is that of the node that issued the
	// cursor, and so is more recent.
	for _, p := range positions {
		isOwn := slices.ContainsFunc(chain, func(boot jobs.Boot) bool { return boot.ID == p.boot })
		switch {
		case b.IsLost && chain.CoversResult(p.boot, p.n):
			b.After, b.IsLost = p.n, false
		case isOwn: // a position of this node that a restore has made invalid
		case b.peer == resultPosition{} || p.boot == b.peerBoot:
			b.peer = p
		}
	}
	return b, nil
}

// Next returns the cursor of a reader that has now seen this node's results up to last.
func (b Bookmark) Next(last jobs.RSeq, pairAt PairFunc) (string, error) {
	peer, err := b.peerPosition(last, pairAt)
	return resultsCursor(resultPosition{b.boot, last}, peer), err
}

// peerPosition returns the position at the peer for the next cursor. It chooses between the position in the old cursor
// and the one that pairAt returns for last. Neither makes the reader miss a result. If they are from different boots
// of the peer, the later boot is better, since the earlier one may have been on a disk that was lost.
func (b Bookmark) peerPosition(last jobs.RSeq, pairAt PairFunc) (resultPosition, error) {
	boot, covered, err := pairAt(last)
	pair := resultPosition{boot, covered}
	switch {
	case err != nil:
		return resultPosition{}, err
	case pair.boot == b.peer.boot:
		return resultPosition{boot, max(pair.n, b.peer.n)}, nil
	case b.peer == resultPosition{}:
		return pair, nil
	case pair == resultPosition{}:
		return b.peer, nil
	case pair.boot == b.peerBoot:
		return pair, nil
	}
	earlierBoot, _, err := pairAt(b.After)
	if earlierBoot == b.peer.boot { // the pair at the start of the page still had the old cursor's boot, so pair.boot is later
		return pair, err
	}
	return b.peer, err
}
