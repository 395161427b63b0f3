package jobstest

import (
	"context"
	"time"

	"workmanager/jobs"
)

// Fact is a state change to apply to a job. Apply returns the new job and whether it changed; its
// parameter "at" returns the time of the change.
type Fact struct {
	ID    jobs.ID
	Apply func(j jobs.Job, at func() time.Time) (jobs.Job, bool)
}

// Effect is the outcome of applying a Fact.
type Effect struct {
	Job            jobs.Job
	LSeq           jobs.LSeq
	Found, Changed bool
}

// Store is the store under test.
type Store interface {
	ID() jobs.ID
	Boot() jobs.ID
	Chain() jobs.BootChain
	Head() jobs.LSeq

	Feed(ctx context.Context, q jobs.FeedQuery) (jobs.Chunk, error)
	Receive(ctx context.Context, c jobs.Chunk) ([]jobs.Changed, error)
	ReceiveCopies(ctx context.Context, boot jobs.ID, rows []jobs.Row) (changed []jobs.Changed, ignored int, err error)
	Reading() jobs.Reading
	SetPeer(ctx context.Context, node, api, gossip string) error

	Floor() (floor, promise time.Time)
	Promise(ctx context.Context, upTo time.Time) (time.Time, jobs.LSeq, error)
	Raise(ctx context.Context, floor time.Time) error
	HasObsoleteRows() bool
	Refresh(ctx context.Context, before time.Time, limit int) (int, error)
	Expire(ctx context.Context) (int, error)

	TakeOverJobs(ctx context.Context, ids []jobs.ID, from string) ([]jobs.Job, error)
	GiveAway(ctx context.Context, ids []jobs.ID, to string) ([]jobs.ID, error)

	Job(ctx context.Context, id jobs.ID) (jobs.Job, bool, error)
	Row(ctx context.Context, id jobs.ID) (jobs.Row, bool, error)
	Results(ctx context.Context, q jobs.ResultsQuery) (jobs.Results, error)
	ResultsHead() jobs.RSeq
	Counts() jobs.Counts
	Conflicts() int64
	Disagreements() int64

	// Enqueue and Record are adapters for the store's methods of the same names.
	Enqueue(ctx context.Context, batch []jobs.Job) ([]jobs.Outcome, error)
	Record(ctx context.Context, facts []Fact) ([]Effect, error)

	// Close stops the store. Its disk can then be opened again.
	Close() error
}

// Options configure how a disk is opened.
type Options struct {
	Node              string
	Now               func() time.Time
	OnStamp, OnCommit func(changed []jobs.Changed)
}

// Disk is the data that survives a restart. A failed operation fails the test.
type Disk interface {
	// Open starts a node on the disk, under a new boot.
	Open(o Options) Store
	// Copy returns the disk as it is now: a backup. The store may be open.
	Copy() Disk
}
