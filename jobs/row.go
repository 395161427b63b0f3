package jobs

import (
	"crypto/sha256"
	"encoding/binary"
	"time"
)

// LSeq is a row's sequence number on one node: every commit that changes the row
// assigns the next. RSeq is a result's sequence number on one node, assigned when the
// row becomes completed there, or when a program job ends in any way. Both begin at 1 and never repeat.
type (
	LSeq int64
	RSeq int64
)

// Changed is a row that a commit writes, as passed to the store's callbacks before and after the commit.
type Changed struct {
	Row
	RSeq RSeq // 0 if the row is not a result
	Via  ID   // the peer's boot if it sent exactly this row, otherwise zero
	Copy bool // the row arrived by gossip
}

// Hash returns 64 bits over every field that is equal on converged nodes. Equal
// rows have equal hashes on every node, so the sum of hashes over a range of
// rows shows whether two nodes hold the same. The encoding is fixed: every
// integer as 8 bytes, every string after its length.
func (j Job) Hash() int64 {
	b := make([]byte, 0, 384)
	u := func(n uint64) { b = binary.LittleEndian.AppendUint64(b, n) }
	t := func(at time.Time) {
		if at.IsZero() {
			u(0)
		} else {
			u(uint64(at.UnixMicro()))
		}
	}
	s := func(s string) { u(uint64(len(s))); b = append(b, s...) }
	f := func(v bool) {
		if v {
			u(1)
		} else {
			u(0)
		}
	}

	b = append(b, j.ID[:]...)
	b = append(b, j.V1[:]...)
	u(j.Iterations)
	u(uint64(j.Priority))
	s(j.Origin)
	t(j.CreatedAt)
	t(j.GCAfter)
	u(uint64(j.Rank))
	b = append(b, j.Result[:]...)
	s(j.Err)
	f(j.Verified)
	t(j.DoneAt)
	f(j.Pulled)
	f(j.Purged)
	u(j.Checkpoint.Done)
	b = append(b, j.Checkpoint.Value[:]...)
	u(uint64(j.Attempts))
	u(uint64(j.Lost))
	s(j.Home)
	u(j.OwnEpoch)

	// The fields below are optional. Each group is hashed only if it is set, so that a row without it keeps
	// its hash. All groups but the first begin with a marker, so that one group cannot be mistaken for another.
	if j.Keep > 0 || j.ResumedFrom > 0 {
		u(uint64(j.Keep))
		u(j.ResumedFrom)
		s(string(j.Rungs))
	}
	if j.Owner != "" || j.Restarts > 0 { // the marker exceeds any number of kept checkpoints
		u(1 << 32)
		s(j.Owner)
		u(uint64(j.Restarts))
	}
	if j.Retries > 0 { // the marker exceeds the length of any owner
		u(1 << 33)
		u(uint64(j.Retries))
	}
	if j.Kind != "" {
		u(1 << 34)
		s(j.Kind)
		f(j.Missing)
		f(j.Expired)
	}

	sum := sha256.Sum256(b)
	return int64(binary.LittleEndian.Uint64(sum[:8]))
}
