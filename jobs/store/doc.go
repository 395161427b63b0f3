// Package store keeps the rows of one node in SQLite. The file schema.sql shows and explains every table and index.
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
// writes work again when there is room. A checkpoint needs no free space; see
// fileGrower.
//
// A purge erases data physically: afterwards neither the database nor the WAL holds a value of the job, in
// used or unused space. While another process holds an old snapshot of the file, or a large file is checked
// after a crash, the WAL cannot be truncated; Tidy, the next start or a later commit then truncates the WAL.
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
// package hashlease. The store does not depend on HTTP.
//
// # Files
//
// A file is named after the part of [Store] that it mainly serves. Many also contain the writer's code for
// that part; see the type writer for the parts of a transaction. The directory migrations creates the schema,
// and package backup copies and restores a data directory.
//
// [Store] itself opens, checks and closes the database:
//
//	store.go                   the parts and their fields
//	store_open.go              Options, Open and Close
//	store_migrate.go           applies and logs the migrations
//	store_check.go             checks the file after an unclean stop
//	store_compact.go           returns free pages to the file system
//	store_evict.go             takes over a directory from a frozen process
//	store_backupinfo.go        describes a backup, and what it has lost
//	store_backupcheck.go       compares a backup's database with its hashes
//	store_benchmark.go         measures SQLite alone
//	errors.go                  classifies SQLite's errors
//
// The core is shared by all parts:
//
//	core_writer.go             the single writer, group commit, and Store.Run
//	core_background.go         paces background writes
//	core_conn.go               the writing connection and its statements
//	core_readers.go            the pool of read-only connections
//	core_query.go              reads on the read-only connections
//	core_row.go                the columns of the table jobs
//	core_states.go             names the states and partial indexes for SQL
//	core_counts.go             the counters of jobs by state
//	core_cursor.go             encodes the cursors that clients get
//	core_disk.go               free space and the size limit
//	core_location.go           detects a deleted or replaced database
//	core_growth.go             extends the database file ahead of checkpoints
//	core_wal.go                checkpoints and truncates the WAL
//	core_scrub.go              erases the remains of purged jobs
//	core_timing.go             the histogram of commit times
//	core_slow_disk.go          whether recent commits show a slow disk
//
// [JobTable] has the rows of all jobs, and everything specific to hash jobs:
//
//	jobs_enqueue.go            accepts hash jobs
//	jobs_parent.go             refuses the submits of a purged or cancelled job's handler
//	jobs_insert.go             inserts rows into the table jobs
//	jobs_facts.go              changes jobs by a function, as a cancellation or a retry does
//	jobs_change.go             keeps a job's row, task, blobs and counters in step
//	jobs_read.go               reads single jobs, and the open jobs of a node
//	jobs_list.go               lists jobs by state
//	jobs_list_owner.go         lists one owner's jobs
//	jobs_scan.go               loads a long backlog quickly
//	jobs_failures.go           groups the failed jobs by error
//	jobs_share.go              limits each owner's open jobs
//	jobs_sizes.go              tracks the remaining work
//	jobs_takeover.go           moves jobs between the nodes
//	jobs_expire.go             deletes the jobs beyond the retention
//
// [ResultQueue] delivers results:
//
//	results.go                 lists the results of hash jobs
//	results_ended.go           the feed of ended program jobs
//	results_scan.go            searches both feeds, a window at a time
//	results_pull.go            finds the results that are not yet consumed
//	results_delivery.go        reserves results, and marks them as delivered
//	results_reservations.go    the reservations in memory
//	results_bookmark.go        a reader's position at both nodes
//	results_peer_positions.go  translates a position into the peer's
//
// [TaskTable] has the program jobs:
//
//	tasks_row.go               the columns of the table tasks
//	tasks_submit.go            Submit, which copies a jobs.TaskSpec into its rows
//	tasks_submit_sequence.go   keeps the order of a batch's jobs within a group
//	tasks_cache.go             caches the tasks that a transaction changes
//	tasks_prefetch.go          reads many tasks for one transaction
//	tasks_ready.go             searches for the next jobs, and leases them
//	tasks_handoff.go           leases a new job in the commit that stores it
//	tasks_turns.go             makes kinds of equal priority take turns
//	tasks_fair.go              sorts the jobs of fair kinds by label
//	tasks_fair_search.go       makes those labels take turns
//	tasks_label_counts.go      the leased and ready jobs of each label, for a limit per label
//	tasks_snoozes.go           the snoozed jobs that block their kind
//	tasks_blocked_search.go    skips full labels and snoozed owners
//	tasks_blocked_counts.go    counts the jobs that those block
//	tasks_reschedule.go        moves the start of a delayed job
//	tasks_kind_counts.go       the statistics of each kind
//	tasks_kind_list.go         the counts of all kinds in memory
//	tasks_waiting.go           whose jobs wait or run, and what they need
//	tasks_backlog.go           splits the backlog by owner
//	tasks_estimate.go          the time that the open jobs will take
//	tasks_group_advance.go     decides which jobs of a group are ready, and which are held
//	tasks_group_members.go     the open jobs of each group
//	tasks_group_state.go       reads the state of groups
//	tasks_group_unique.go      replaces unique jobs
//	tasks_group_recount.go     repairs the counts and members of groups
//	tasks_journal_index.go     writes the jobs of local runs at the private node
//
// [Leases] has the leases of program jobs:
//
//	leases_report.go           reads a ticket's job, and commits a start, an output, a failure or a release
//	leases_renew.go            extends a lease
//	leases_deadlines.go        expires leases, retry delays and stored outputs
//	leases_clock.go            the clock of the deadlines, which does not jump
//	leases_outage.go           measures the time in which no renewal could commit
//	leases_losses.go           finds out whether a lease was lost alone or with others
//	leases_revoke.go           ends the leases of quarantined workers
//	leases_ticket.go           signs and parses the token of a lease
//	leases_ticket_rights.go    what a ticket may still do
//	leases_kind_limits.go      the state behind a kind's concurrency and rate limits
//	leases_refused_outputs.go  outputs that were refused for lack of space
//
// [Blobs] has the inputs, attached files and outputs:
//
//	blobs_uploads.go           uploads that no job refers to yet
//	blobs_read.go              opens a job's input, output or stderr
//	blobs_refs.go              counts the references, and deletes unused blobs
//	blobs_small.go             small blobs, which are stored in the database
//	blobs_inline.go            small attached files and medium inputs, which it stores by hash
//	blobs_usage.go             sums the small blobs of each owner after a start
//	blobs_last_quarter.go      keeps one client's outputs from filling the disk
//	blobs_pressure.go          how close the blobs are to their limits
//	blobs_yield.go             deletes old outputs early to make room
//	blobs_input_cache.go       copies the inputs of failed jobs from the peer, for a retry
//	blobs_failed_inputs.go     keeps them as long as their jobs, unless space is short
//	blobs_kept_inputs.go       keeps the small inputs of completed jobs
//	blobs_verify.go            checks the stored blobs regularly
//	blobs_lost.go              handles a blob that the disk has lost
//	blobs_damage.go            reports such losses
//
// [Replica] is the store's side of package sync:
//
//	replica_feed.go            serves this node's rows to the peer
//	replica_feed_briefs.go     reads their briefs with one query
//	replica_open_first.go      sends the open jobs ahead of a backfill
//	replica_receive.go         merges the peer's rows
//	replica_briefs.go          the details that accompany the row of a program job
//	replica_inline.go          the medium input that accompanies it
//	replica_blobs.go           serves and fetches blobs
//	replica_input_cache.go     fetches the inputs of failed jobs
//	replica_parked.go          the peer's rows that wait for their blobs
//	replica_parked_index.go    their index in memory
//	replica_unread.go          counts the rows that the peer has yet to read
//	replica_floor.go           the time before which no ended row is kept
//	replica_spare.go           keeps failed jobs and unconsumed results from early deletion
//	replica_obsolete.go        open rows from before that time
//	replica_alone.go           takes over the jobs of a peer that a restore has forgotten
//	replica_compare.go         digests for comparing the nodes, and Recount
//	replica_quarantine.go      quarantined workers, and values to recompute
//	replica_sweep.go           drops progress that may be a quarantined worker's
//
// [Browser] answers the queries of the dashboard and the command line:
//
//	browser_find.go            lists, counts and groups jobs by a filter
//	browser_slots.go           limits the concurrent lists and counts
//	browser_latest.go          the newest jobs of many kinds at once
//	browser_id_suffix.go       finds jobs by the end of their ID
//	browser_filter.go          turns a filter into SQL
//	browser_waiting.go         selects jobs by group, or by why they are not due
//	browser_failures.go        counts failed or retrying jobs by error and kind
//	browser_sort.go            sorts by a value of the last attempt
//	browser_tally.go           the counters by owner, run, label, kind and error
//	browser_error_keys.go      matches jobs by their error
//	browser_error_texts.go     counts the exact errors within a cause
//	browser_activity.go        a kind's charts and lists
//	browser_attempts.go        the attempts of a run, for its timeline
//	browser_retrying.go        the failed attempts of open jobs
//	browser_run_ends.go        the results of many jobs, for "workmanager run"
//	browser_watch.go           reads many jobs by ID, for their waiting readers
//	browser_heartbeats.go      the latest heartbeat of each invocation
//	browser_live_runs.go       which jobs the live runs are executing
//	browser_input_heads.go     the first bytes of inputs
//
// [Steps] has the rows that belong to a parent job:
//
//	steps.go                   reads steps, and continues the work on large families
//	steps_browse.go            the latest steps and the children of a job, as people see them
//	steps_families.go          admits such rows, wakes their parents, and ends them with their parents
//	steps_needed.go            counts the ended children that a purge by state spares
//	steps_pinned.go            measures the bytes that open jobs with steps keep
//
// [Registry] reads the settings that are stored as job rows:
//
//	registry.go                registered programs, pauses and limits
//	registry_schedules.go      schedules
package store
