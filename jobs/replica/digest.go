package replica

import (
	"time"

	"workmanager/jobs"
)

// Range selects the rows created at or after From and before To, both in Unix microseconds.
type Range struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// Settled selects the rows that two nodes compare: those last changed at or
// before lseq Upto, and not below the retention floor.
type Settled struct {
	Upto  jobs.LSeq
	Floor time.Time
}

// Has reports whether a row is compared.
func (s Settled) Has(r *jobs.Row) bool { return r.LSeq <= s.Upto && !r.Job.Key().Before(s.Floor) }

// Digest is the number of rows in a range and the sum of their hashes modulo
// 2^64, both computed from the rows' database columns. A row is damaged if its
// columns do not match its stored hash. A node adds a hash of its own name for each
// damaged row, so two nodes with equal digests have no damaged row.
type Digest struct {
	Rows int64
	Sum  uint64
}

// RowSum is the hash of one row in a digest.
type RowSum struct {
	ID  jobs.ID
	Sum uint64
}

// Standing is the state of one row on one node, during a comparison.
type Standing struct {
	Row     jobs.Row
	Found   bool
	Settled bool // the row is compared
	Damaged bool // the row's columns do not match the stored hash
}
