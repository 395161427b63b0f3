package sync

import (
	"context"
	"time"

	"workmanager/jobs"
	"workmanager/jobs/replica"
)

// Contents is the optional part of a store that keeps the blobs of program jobs. A version of a job from the peer
// is parked until its blobs arrive.
type Contents interface {
	// Parked reports whether the peer's latest version of a job is waiting for its blobs.
	Parked(id jobs.ID) bool
	// Parking summarizes all parked versions.
	Parking() replica.Parking
	// Wants returns the blobs that parked versions lack, up to limit per size class.
	Wants(ctx context.Context, limit int) ([]replica.Want, error)
	// Offer responds to the peer's request for a blob. The caller must close the body.
	Offer(ctx context.Context, w replica.Want) (replica.Offer, error)
	// Got stores the peer's response to such a request and returns the changed rows.
	Got(ctx context.Context, w replica.Want, o replica.Offer) ([]jobs.Changed, error)
}

// Store is the part of a store that replication needs. A *store.Replica fits. Its
// methods are safe for concurrent use.
type Store interface {
	// ID identifies the database file, and Boot this start of the process. Chain is the history of boots, ending with Boot.
	// Schema is the latest schema that changed the replicated rows, and Head the newest lseq committed.
	ID() jobs.ID
	Boot() jobs.ID
	Chain() jobs.BootChain
	Schema() int
	Head() jobs.LSeq

	// Feed returns the rows after a cursor, read in one snapshot.
	Feed(ctx context.Context, q jobs.FeedQuery) (jobs.Chunk, error)
	// Receive commits a chunk of the peer's feed: floor, rows and cursor in one
	// transaction.
	Receive(ctx context.Context, c jobs.Chunk) ([]jobs.Changed, error)
	// ReceiveCopies commits rows that came by gossip, without advancing the cursor.
	ReceiveCopies(ctx context.Context, boot jobs.ID, rows []jobs.Row) (changed []jobs.Changed, ignored int, err error)

	// Reading returns the peer's identity and this node's cursor in the peer's feed; SetPeer stores the
	// identity.
	Reading() jobs.Reading
	SetPeer(ctx context.Context, node, api, gossip string) error

	// Floor, Promise and Raise manage the floor, the time below which no ended row is kept. Floor returns it, Promise
	// commits this node to creating no more rows below a proposed floor, and Raise moves the floor forward.
	Floor() (floor, promise time.Time)
	Promise(ctx context.Context, upTo time.Time) (time.Time, jobs.LSeq, error)
	Raise(ctx context.Context, floor time.Time) error
	// HasObsoleteRows reports whether open rows may lie below the floor; see jobs.Job.IsObsolete.
	HasObsoleteRows() bool
}
