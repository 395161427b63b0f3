// Package store keeps the rows of one node in SQLite.
//
// All writes go through a single writer: waiting writes are committed together in an immediate
// transaction with synchronous=FULL, so a write that has returned is durable. In the transaction each
// changed row gets the next lseq (position in the replication feed), and each newly completed job the
// next rseq (position among results); both only rise, across restarts too. Reads run concurrently on
// read-only connections.
//
// Rows are changed by the pure functions of package jobs: the writer reads the row, applies the change
// (a Fact), and updates the row on the condition that the lseq is unchanged. Nothing else writes the
// table.
//
// After an I/O error of the disk or a sign of damage the store rejects every
// call and Run returns the error: a file is not trusted again after a failed
// fsync. A full disk is not fatal: the write is rejected, reads continue, and
// writes work again when there is room.
//
// A purge erases: afterwards neither the database nor the WAL holds a value of the job, in used or
// unused space. While another process holds an old snapshot of the file, or a large file is checked
// after a crash, the WAL cannot be truncated; Tidy, the next start or a later commit then truncates
// the WAL.
//
// Why not:
//
//   - synchronous=NORMAL: a power loss would lose jobs that were acknowledged.
//   - A commit for each call: group commit has 25 to 35 times the throughput.
//   - SQLite in C by cgo: at most 1.35 times as fast for this load, and no static binary.
//   - A table of events, or one for results: a row changes in place, so the feed has each
//     job once and retention deletes one row.
//
// The leases of program jobs are stored here; hash jobs keep theirs in memory, in
// package lease. The store knows nothing of HTTP. See [Store] for its parts, and writer for
// the parts of a transaction.
package store
