// Package hashlease keeps, in memory, the leases that a node has granted and the open jobs to grant next.
// The package is pure: time is an argument and nothing is written. Losing the table costs work, never
// a job or a result. A restart voids every lease, since a lease's ID (jobs.Fence) includes the
// ID of the boot (one start of the node) in which it was granted.
//
// The table holds only some of the store's open jobs. They are loaded highest priority first,
// then oldest first. The table's owner loads more as needed. order.go defines which job is granted
// first, and pair.go extends that order to the two tables of a pair.
//
// Rejected alternatives:
//
//   - Leases on disk: each grant and each heartbeat would be a commit. A restart costs
//     only the work since the last checkpoint, and workers that reconnect keep their jobs (see Table.Adopt).
//   - First come, first served: 1,000 short jobs behind a few long ones then take 64 s on
//     average where this order takes 37 s (order.go has the table).
//   - Pausing a worker that fails many jobs, which would be simpler than search.go: where
//     the jobs are at fault it would stop every healthy worker in turn.
package hashlease
