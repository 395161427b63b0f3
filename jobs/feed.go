package jobs

import (
	"bytes"
	"slices"
	"time"
)

// A node's feed is its rows in commit order (by lseq). The peer reads the rows above its cursor in ascending
// order. The feed is not a log of operations: it has only the latest version of each row.

// Row is a job's row as it is sent between the nodes.
type Row struct {
	Job   Job
	LSeq  LSeq     // the row's position in the sender's feed
	Ext   []byte   // fields that this release does not know, kept verbatim
	Brief *Brief   // set only for a program job
	Small [][]byte // the row's small blobs, inline to save a fetch
}

// Cursor is how far a node has read the peer's feed. All rows up to At have been read, except those in
// (BackAt, BackTo], which a backfill has yet to read. Without a backfill, BackAt and BackTo are 0.
// Boot and SeenHead are the peer's boot and highest lseq at the last read. A row that changes later
// gets a higher lseq.
type Cursor struct {
	Boot           ID
	At, SeenHead   LSeq
	BackAt, BackTo LSeq
}

// Covers reports whether the row with lseq l was read.
func (c Cursor) Covers(l LSeq) bool {
	return l <= c.BackAt || c.BackTo < l && l <= c.At
}

// Refilling reports whether a backfill is in progress.
func (c Cursor) Refilling() bool { return c.BackTo > 0 }

// Boot is a start of a node, with the first sequence numbers assigned after the start.
type Boot struct {
	ID        ID
	StartLSeq LSeq
	StartRSeq RSeq
}

// BootChain lists the starts of a node, oldest first. A sequence number assigned under a boot stays valid as long as no later
// boot began at or below it.
type BootChain []Boot

func (b BootChain) find(boot ID) int {
	return slices.IndexFunc(b, func(x Boot) bool { return x.ID == boot })
}

// Covers reports whether a cursor is still valid: its boot is in the chain, and that
// boot's last lseq is at least SeenHead. Otherwise sequence numbers were assigned
// twice, or the disk was replaced, and the reader must start over.
func (b BootChain) Covers(c Cursor) bool {
	i := b.find(c.Boot)
	if i < 0 {
		return false
	}
	return i == len(b)-1 || b[i+1].StartLSeq-1 >= c.SeenHead
}

// CoversResult reports whether a result sequence number (RSeq) that was assigned
// during the given boot is still valid.
func (b BootChain) CoversResult(boot ID, n RSeq) bool {
	i := b.find(boot)
	return i >= 0 && (i == len(b)-1 || b[i+1].StartRSeq-1 >= n)
}

// FeedQuery requests the rows after a cursor. Rows that came from Me, the
// requester's current boot, and have not changed since are left out.
type FeedQuery struct {
	Cursor Cursor
	Me     ID
	Rows   int // the maximum number of rows
	Bytes  int // the approximate maximum size, counting 250 bytes per row
}

// Chunk is a part of the feed, read in one snapshot. The sender sets all fields but Peer and From.
type Chunk struct {
	Peer string // the sender's name
	From Cursor // the cursor of the request; the reader's cursor advances only from here

	Boot  ID
	Reset bool // the cursor was not valid: the reader starts over
	Rows  []Row
	Next  Cursor // the reader's cursor after these rows
	More  bool   // the feed has more rows
	// RCov is the result sequence number up to which the requester has all of the sender's results: each was sent
	// in this chunk or earlier, or came from the requester. It is valid only if HasRCov is set.
	RCov    RSeq
	HasRCov bool
	// DefersScrub means that the purged rows are all from a bulk purge that has more to send. The reader need not
	// erase their remains from its files until a chunk has a purged row without this flag.
	DefersScrub bool
	// Floor is the sender's retention floor, to be applied before the rows.
	Floor time.Time
}

// Resume returns the cursor from which a reader continues in a feed with the
// given head, and whether it has to start over.
func (b BootChain) Resume(c Cursor, head LSeq) (from Cursor, reset bool) {
	if b.Covers(c) {
		return c, false
	}
	return Begin(b[len(b)-1].ID, head, c), true
}

// Begin returns the cursor of a reader that starts over at a feed with the given head. The reader
// follows new rows from now on and backfills the others alongside, so that a new job reaches both disks
// without waiting for the backfill.
func Begin(boot ID, head LSeq, previous Cursor) Cursor {
	c := Cursor{Boot: boot, At: head, SeenHead: head, BackTo: head}
	return c.endBackfill()
}

// endBackfill ends a backfill that has nothing left.
func (c Cursor) endBackfill() Cursor {
	if c.BackAt >= c.BackTo {
		c.BackAt, c.BackTo = 0, 0
	}
	return c
}

// Advance returns the cursor of a reader after a chunk. boot and head are the sender's boot and highest lseq
// when the chunk was read. at is the lseq of the last new row considered, and backAt that of the last row
// considered for the backfill. Advance ends a backfill that is complete.
func (c Cursor) Advance(boot ID, head, at, backAt LSeq) Cursor {
	return Cursor{Boot: boot, At: at, SeenHead: head, BackAt: backAt, BackTo: c.BackTo}.endBackfill()
}

// Key returns the time at which the job's retention period starts.
func (j Job) Key() time.Time { return later(j.CreatedAt, j.GCAfter) }

// Raised moves the start of an open job's retention to floor, if it is earlier, and reports
// whether it did. Open jobs are never deleted, and a row older than the floor would be rejected.
func (j Job) Raised(floor time.Time) (Job, bool) {
	if j.Ended() || !j.Key().Before(floor) {
		return j, false
	}
	j.GCAfter = floor
	return j, true
}

// Arrival is the outcome of merging a row from the peer.
type Arrival struct {
	Row     Row
	Ignored bool // the job has ended and is below the floor, so both nodes delete it
	Changed bool // the row is new here or the merge changed it, so it gets the next lseq
	Echo    bool // the merged row equals the received row, and need not be sent back
}

// Receive merges a row from the peer's feed with the local one, nil if there is
// none. floor is this node's retention floor.
func Receive(local *Row, in Row, floor time.Time) Arrival {
	now := in
	if local != nil {
		now.Job, now.Ext, now.LSeq = Merge(local.Job, in.Job), mergeExt(local.Ext, in.Ext), local.LSeq
		now.Brief = mergeBriefs(local, &in, &now.Job)
		if Diverge(local.Job, in.Job) || hasConflictingRungs(local.Job, in.Job) && cmpWork(local.Job, in.Job) == 0 {
			now.Job, _ = now.Job.Distrust() // this is replicated to the sender, which rolls back its row too
		}
	} else if in.Job.Ended() && in.Job.Key().Before(floor) {
		return Arrival{Row: in, Ignored: true}
	}
	now.Job, _ = now.Job.Raised(floor)
	if now.Job.Purged {
		now.Ext, now.Brief = nil, nil
		now.Job.Err = "" // a row that 0.17.0 has purged is stored with its error; the empty one wins the merge at the peer too
	}
	return Arrival{
		Row:     now,
		Changed: local == nil || !now.Job.Equal(local.Job) || !bytes.Equal(now.Ext, local.Ext) || !now.Brief.equal(local.Brief),
		Echo:    now.Job.Equal(in.Job) && bytes.Equal(now.Ext, in.Ext) && now.Brief.equal(in.Brief),
	}
}

// ReceiveCopy is like Receive, for a row that came by gossip. It ignores the row, open or ended, if its
// retention starts before floor or before promise, the time before which this node has committed to
// create no more rows. Gossip may arrive long after a job was deleted.
func ReceiveCopy(local *Row, in Row, floor, promise time.Time) Arrival {
	if in.Job.Key().Before(later(floor, promise)) {
		return Arrival{Row: in, Ignored: true}
	}
	return Receive(local, in, floor)
}

// mergeExt merges the unknown fields of a newer release: the longer value wins, then the larger.
func mergeExt(a, b []byte) []byte {
	if len(b) > len(a) || len(b) == len(a) && bytes.Compare(b, a) > 0 {
		return b
	}
	return a
}

// Equal reports whether two rows agree in every replicated field.
func (j Job) Equal(o Job) bool {
	if !j.CreatedAt.Equal(o.CreatedAt) || !j.GCAfter.Equal(o.GCAfter) || !j.DoneAt.Equal(o.DoneAt) {
		return false
	}
	j.CreatedAt, j.GCAfter, j.DoneAt = o.CreatedAt, o.GCAfter, o.DoneAt
	return j == o
}

// Rehome moves the row to another home node and increments its epoch.
func (j Job) Rehome(node string) (Job, bool) {
	if j.Home == node {
		return j, false
	}
	j.Home, j.OwnEpoch = node, j.OwnEpoch+1
	return j, true
}

// Reading is a node's replication state: the peer's name and addresses, and the cursor in the peer's feed.
type Reading struct {
	Peer    string // "" while no peer is known
	Cursor  Cursor
	Amnesia bool   // the cursor was reset, and the backfill has not finished
	API     string // the peer's last working API address, host:port
	Gossip  string // the peer's last working gossip address
}

// Take returns r with Cursor and Amnesia updated for the chunk c, and true.
// If c was requested from another cursor, it returns r unchanged and false; the chunk's
// rows may still be merged.
func (r Reading) Take(c Chunk) (Reading, bool) {
	if r.Cursor != c.From {
		return r, false
	}
	if c.Reset {
		r.Amnesia = true
	}
	r.Cursor = c.Next
	if !r.Cursor.Refilling() {
		r.Amnesia = false
	}
	return r, true
}
