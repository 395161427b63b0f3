// Package jobs defines a job, the job's life cycle and the terms that every other package uses. The
// package holds no state, starts no goroutine, reads no clock and does no I/O; time and randomness are
// arguments.
//
// A hash job is (v1, iterations): v1 = SHA-512(data) is the first of the
// iterations, taken while the data arrived, and the data itself is never kept.
// Its value is v(iterations), where v(k+1) = SHA-512(v(k)). A program job runs
// a command instead; see [Action] and [Task].
//
// # Life of a job
//
//	enqueue ──▶ open ──▶ completed   a worker reported the value
//	             │  ╲──▶ failed      with a reason;
//	             │       │           a retry opens it again
//	             ╰─────▶ cancelled   its owner withdrew it
//
// Open is shown as queued, or as leased while a worker holds the job. The lease
// of a hash job lives in the memory of its home node and is not part of the row.
//
// # Invariants
//
// Other packages cite these by number.
//
//   - J1: a rank never falls, except that a retry reopens a failed job. Open <
//     failed < cancelled < completed, on one node and in every [Merge] of rows
//     with as many retries. Cancelled and completed are final.
//   - J2: a completed job has its value, a failed one its reason, and no other
//     job has either; a purged one has neither v1, value nor checkpoint.
//   - J3: v1, iterations and owner of a job never change.
//   - J4: at one node at most one worker holds the lease of a job.
//   - J5: a value once shown remains the value of that job, unless recomputing
//     after an integrity alarm replaces it.
//   - J6: Merge is commutative, associative and idempotent, so the order and
//     repetition of incoming rows do not matter.
//   - J7: a checkpoint and a lost-worker count belong to an open job; a job
//     that has ended has neither. Its kept checkpoints stay until it is purged,
//     and a retry resumes from the last of them.
//   - J8: a rollback is permanent: neither node, even after a restart, resumes
//     from a checkpoint of a row with fewer restarts.
package jobs
