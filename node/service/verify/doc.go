// Package verify recomputes the values that workers report and quarantines faulty workers (denies them jobs).
// The verifier checks disputes (jobs with conflicting values), the results of quarantined workers, and random samples.
//
// A hash job is a chain of SHA-512 values, each the hash of the last. A sample is the segment of a chain between a
// report and the previous report, or the start of the lease. Segments are drawn at the configured rate regardless of
// length, so the same fraction of iterations is recomputed for short and long jobs. Samples over budget are skipped
// and counted. A wrong segment identifies the faulty worker even if earlier segments were wrong too.
//
// Each check first runs on the fast SIMD implementation of SHA-512, at low CPU priority. A mismatch is then confirmed
// with crypto/sha512. A worker is quarantined or a value replaced only if both agree.
//
// Samples and per-worker records are lost on restart; quarantines and the list of jobs to recompute
// are durable. A dispute is committed before the conflicting report is acknowledged, and a worker's
// jobs are committed together with the quarantine, so every job with conflicting values gets
// checked. After a restart the faulty worker may be unknown until it reports another wrong value.
// Consuming pulls skip the listed jobs; see store.Doubt.
//
// A quarantine applies at both nodes: the other node receives it within a second, or on reconnection, and only an operator
// can lift the quarantine. A quarantine covers all worker processes with the same name, since the fault is in
// the machine. A node's built-in worker is distinct from a remote worker with the node's name.
package verify
