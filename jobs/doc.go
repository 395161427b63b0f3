// Package jobs defines a job, the job's life cycle and the terms that every other package uses.
//
// A program that calls a node with [workmanager/web/client] needs only a few of its types:
//
//   - [ID] names a job, and [ParseID] reads one from text.
//   - [View] is a job as a node shows it, with its [State].
//   - [Result] is a completed hash job, with its [Value].
//   - [ListQuery] selects a [List] of jobs, and [ResultsQuery] a page of [Results].
//   - [Ack] is the durability that a write requires, and [Durability] is what it got.
//   - [Error] is an error from a node, and [CodeOf] returns its stable [Code].
//
// Most other names are for nodes and workers.
//
// # Hash jobs and program jobs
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
// # Phases of a program job
//
// An open program job also has a [Phase], which is stored in its [Task] with the lease.
//
//		submit ──▶ Scheduled ──▶ Held ──▶ Ready ◀────▶ Leased ──▶ Over
//		                                    ▲            │
//		                                    ╰── Paused ◀─╯
//
//	  - Scheduled: the job waits for Task.RunAt. A job without a delay skips this phase.
//	  - Held: the job waits for other jobs of its [Group]. A job without a group skips this phase.
//	  - Ready: a worker may lease the job.
//	  - Leased: a worker runs an attempt. The job is Ready again if the worker releases it.
//	  - Paused: the job waits for the delay after a failed attempt, or for the end of a snooze.
//	  - Over: the job has completed, has failed with no automatic retry left, or was cancelled, which
//	    is possible in any phase.
//
// The API shows Leased as leased, and the other phases of an open job as queued. Each node derives
// Scheduled and Held itself, so they are not replicated.
//
// # Replication
//
// A node's feed is its job rows in commit order, numbered by [LSeq]. The peer reads the feed in batches
// ([Chunk]), and its [Cursor] records how far it has read. A [Boot] is one start of a node. The floor is
// the time before which both nodes delete ended jobs. A row from the peer is parked (stored, but not
// visible) until its blobs have been fetched. A hash job's home is the node that may lease it.
//
// # Invariants
//
// Other packages cite these by number.
//
//   - J1: a rank never falls, except that a retry reopens a failed job. Open <
//     failed < cancelled < completed, on one node and in every [Merge] of rows
//     with as many retries. Cancelled and completed are final.
//   - J2: a completed job has its value, a failed one its reason, and no other
//     job has either; a purged one has no v1, value, reason or checkpoint.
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
//
// # Files
//
// The package holds no state, starts no goroutine, reads no clock and does no I/O; time and randomness are
// arguments.
//
// All jobs:
//
//	job.go         the type Job; id.go has its ID
//	state.go       ranks and states, and the changes of a job: complete, fail, cancel, retry, purge
//	errors.go      the error codes
//	causes.go      which causes a limited list shows
//	errorkey.go    which failures have one cause; errorkey_quotes.go finds the quotations in an error
//	filter.go      tags, and the filters that select jobs
//	limits.go      the limits on sizes and counts; quota.go shares a table among callers
//	text.go        helpers for text
//
// Hash jobs:
//
//	lease.go       workers, leases and reports
//	rungs.go       the checkpoints that a job keeps
//	work.go        sums of iterations; sizes.go counts jobs by their remaining iterations
//
// Program jobs:
//
//	task.go        TaskSpec, with the options and their checks; Task, Action and Phase
//	actionfile.go  checks attached files; plainaction.go encodes simple actions quickly
//	headers.go     checks and merges the headers that a job carries to its handler
//	needs.go       a job's resource requirements
//	schedule.go    delayed starts, the backoff between retries, and timeouts (package cron has schedules)
//	attempts.go    lost attempts, and when they fail a job; attemptstats.go counts attempts by duration
//	usage.go       the CPU time and memory of an attempt
//	output.go      outputs that are too large, or refused for lack of space; log.go has the stored ends of stdout and stderr
//	group.go       groups and unique jobs; sequence.go keeps a batch's lines in order
//	kindlimit.go   a kind's limit on concurrency and rate; rate.go parses a rate
//	kindsnooze.go  when a snoozed job blocks its whole kind
//	pause.go       paused kinds; kinddefaults.go has a kind's default options, and failurestreak.go its latest failures
//	parent.go      the job whose handler submits
//	steps.go       a job's saved steps, answers, waits and children
//	estimate.go    predicts how long a kind's backlog takes
//	invocation.go  the heartbeat of a run; source.go locates a local run's job in its journal
//
// Replication:
//
//	row.go         sequence numbers, and the hash of a row
//	feed.go        the rows of the feed, cursors and boots
//	merge.go       merges two rows of a job
//	brief.go       the replicated description of a program job; runstate.go has its lease and attempts
//	obsolete.go    open rows below the floor
package jobs
