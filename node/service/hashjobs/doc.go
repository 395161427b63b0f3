// Package hashjobs enqueues and leases hash jobs. Despite its name, it also reads, cancels and retries program jobs.
// Writes go through package commit, which package programjobs uses too.
//
//	client ─▶ server ─▶ Queue ─▶ jobs/store (SQLite, one writer)
//	                     │  ▲
//	           hashlease │  │ reports
//	                     ▼  │
//	                    workers
//
// A job's home is the node that may lease it, and its row is its stored, replicated state. The lease table
// (package hashlease) holds the first open hash jobs of this node in memory, with their leases. The window bounds
// the table, and the remaining jobs are read from disk page by page. A hash job computes a chain of SHA-512
// hashes, and v1 is the first of them. A node is behind while it must catch up with the peer's rows; it grants no
// leases then (see sync.Engine.Behind).
//
// # Parts
//
// [Queue] embeds parts that each have one job, and own the fields of their struct. A part's type is in the file of its
// name, and no part refers to the Queue. New shows what each needs of the others; all share deps.
//
//	queue.go                Queue, deps and New; queue_run.go has Run and Stop, and queue_stats.go has Stats
//	hooks.go                passes every commit of the store to the loader, the replication engine and the reader
//
// These parts serve clients:
//
//	submitter.go            stores new hash jobs
//	submitter_tiny.go       computes a tiny job on submission, which saves the launch of an instance
//	reader.go               reads and lists jobs and results, with long polls, which reader_watch.go wakes
//	reader_leased.go        lists the leased jobs of both nodes
//	puller.go               delivers results, and a consumed one to only one caller
//	puller_refer.go         refers pulls to the peer while this node is behind
//	canceller.go            cancels jobs, and checks whether the peer has completed them
//	canceller_retry.go      queues failed jobs again
//
// The leaser serves workers. It owns the lease table, the workers and their lock, which its loader and fetcher share:
//
//	leaser.go               the type, its workers, and whether it may lease
//	leaser_grant.go         leases jobs to a worker
//	leaser_report.go        applies a worker's progress, result or failure
//	leaser_remote.go        handles reports for leases that this node does not know
//	leaser_forward.go       forwards reports on running jobs to their home
//	leaser_expiry.go        ends overdue and stalled leases, and stores the losses, which can fail a job
//	leaser_rollback.go      discards the progress of a faulty worker, or of an unknown one after a quarantine
//	leaser_fetch.go         moves waiting jobs to the node at which a worker asks; leaser_fetcher.go runs the calls
//	leaser_rebalance.go     the calls of the rebalancer
//	leaser_backlog.go       reports the demand to the fleet's scheduler, and passes its instructions to workers
//	leaser_views.go         shows the leases and workers to other parts and to the peer
//	leaser_load.go          reports this node's load to the peer
//	leaser_place.go         a job's position in the queue
//	loader.go               applies every commit to the table
//	loader_window.go        refills the table from disk, and keeps a few jobs of each lower priority in it
//
// These parts run in the background:
//
//	rebalancer.go           chooses between fetch and takeover
//	rebalancer_takeover.go  takes over the jobs of a peer that is dead or behind
//	auditor.go              runs node/service/verify, and agrees on quarantines with the peer
//	retainer.go             deletes old jobs, and preloads the cache
//	peersummary.go          follows the peer's workers and oldest waiting job
//
// Several parts use these:
//
//	cache.go                completes or resumes a new job from an earlier result
//	meter.go                counters and current rates; meter_pace.go has the longer-term rates for a forecast
//	query.go                queries of the peer, and its load
//
// # A hash job
//
// submitter.Enqueue commits the row, and Hooks passes it to loader.committed, which adds the job to the lease table.
// leaser.Lease grants it to a worker, and leaser.Report commits the result. That commit removes the job from the table,
// and wakes the long polls of reader.Job. puller.Pull lists the result, and puller.HandOut consumes it.
package hashjobs
