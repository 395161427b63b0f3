// Package programjobs leases program jobs to workers and stores their inputs and outputs. The store
// implements the state changes of a job; this package adds long polls, the choice of a worker,
// access checks, and the coordination with the other node, the peer. A job's kind is the name by which
// workers ask for jobs.
//
// New (queue.go) builds the parts in the order below, and Queue.Run does their periodic work. A part
// refers only to those above it. The store and the replication engine are built before the parts, and call
// them through Hooks (hooks.go). Package programjobstest builds all of these for a test.
//
// Two parts are private:
//
//	peer.go                        the peer's last report, and the features that its release supports
//	expirer.go                     ends overdue leases, and allows for outages and freezes of this node
//
// [Catalog] reads the registered programs and the limits:
//
//	catalog.go                     which jobs a program accepts, and which kinds a worker may lease
//	catalog_handlers.go            which programs and handlers an enrolled worker may run
//
// [Blobs] stores inputs, attached files and outputs:
//
//	blobs.go                       the type, and the expiry of blobs
//	blobs_uploads.go               receives a blob, or copies an upload from the peer
//	blobs_read.go                  opens a job's input, output or stderr, at this node or at the peer
//
// [Workers] tracks the workers of both nodes:
//
//	workers.go                     their offers: which jobs they ask for, and with which resources
//	workers_holders.go             which of them hold leases
//	workers_choice.go              ranks them, so that a retry goes to another worker
//	workers_explain.go             why a worker does not get a job
//	workers_fleet.go               orders the fleet's workers, so that they are filled one after another
//	workers_records.go             enters their outcomes in records, and names those that are set aside
//	workers_record_state.go        the states of a worker's record, and the events that change them
//	workers_review.go              looks for the successes of other workers that confirm a throttle
//	workers_throttle.go            gives only probes to a worker that keeps failing while others do not
//	workers_setaside.go            finds the last errors of those, for the list of the fleet
//	workers_suspects.go            isolates the jobs that may be crashing their workers
//	workers_quarantine.go          ends the leases of quarantined workers
//	workers_kinds.go               counts the jobs and workers of each kind (Census)
//	workers_unserved.go            counts the jobs that no present worker may lease
//	workers_backlog.go             the waiting work, as the fleet's scheduler needs it
//
// [Dispatcher] accepts jobs and leases them. Its claims, permits and rounds are one protocol:
//
//	dispatcher.go                  the type, and Submit
//	dispatcher_lease.go            a worker's calls: lease, renew, report, and open a file
//	dispatcher_lease_batch.go      the same calls for many jobs
//	dispatcher_rights.go           who may use the ticket of a lease
//	dispatcher_waiters.go          the queues of long polls
//	dispatcher_round.go            matches a queue with the ready jobs, and commits the leases
//	dispatcher_round_limits.go     applies the limits of kinds to a round
//	dispatcher_turns.go            round-robin among a worker's kinds, and among labels
//	dispatcher_limiters.go         counts the leases and starts of each kind that has a limit
//	dispatcher_permits.go          asks both nodes for room under a limit
//	dispatcher_peer.go             claims an attempt at both nodes, and exchanges workers and free space
//	dispatcher_handoff.go          leases a new job to an idle worker in the commit that stores it
//	dispatcher_pause.go            withholds a lease that the peer has superseded during a pause of this process
//	dispatcher_groups.go           starts the next job of a group only if the peer agrees
//	dispatcher_groups_peer.go      the queries and replies of that agreement
//	dispatcher_unique.go           when a unique job may replace earlier ones
//	dispatcher_reschedule.go       moves the start of a delayed job
//	dispatcher_refused_outputs.go  handles an output that is too large, or finds the disk full
//
// [Registrar] changes what the Catalog reads. It is a separate part, because each change is a submission:
//
//	registrar.go                   the type, and the withdrawal of an entry
//	registrar_programs.go          adds and removes registered programs
//	registrar_pause.go             pauses and resumes kinds
//	registrar_limits.go            sets the limit of a kind
//	registrar_logouts.go           stores the logouts of the dashboard
//
// [Runs] tracks the live processes of "workmanager run":
//
//	runs.go                        records their heartbeats, shares them with the peer, and cancels runs
//
// [Cron] stores schedules and submits their jobs:
//
//	cron.go                        sets, lists, runs and removes schedules
//	cron_fire.go                   submits the slots that are due, and drops old versions
//	cron_outcome.go                finds the jobs of the latest slots, and the schedules that are failing
//	cron_peer.go                   asks the peer for the newest version of a schedule
//
// [Steps] stores what a handler saves and waits for:
//
//	steps.go                       steps and waits
//	answers.go                     answers, which the peer must confirm
//	children.go                    child jobs
//	redo.go                        voids the failures of steps before a retry
package programjobs
