// Package client submits jobs to workmanager nodes, and runs workers for them.
//
// # Submitting jobs
//
//	const Greet client.Kind[GreetArgs, string] = "greet"
//	c := &client.Client{URLs: []string{"http://127.0.0.1:5000"}}
//	job, err := c.Submit(ctx, Greet.Task(GreetArgs{Name: "Ann"}))
//
// [Client.Submit] returns once the job is stored. [Client.Job] waits for it,
// [Client.Output] downloads its output, and [Client.Run] does all three.
// [Kind.Run] also decodes the output. [Task] has a job's options.
// [Client.Batch] submits many jobs. [Client.Follow] yields the text that a
// running handler passes to [Leased.Emit].
//
// # Running a worker
//
//	greet := func(ctx context.Context, args GreetArgs, job client.Leased) (string, error) {
//		return "Hello, " + args.Name, nil
//	}
//	err := Greet.Serve(ctx, c, client.ServeOptions{Concurrency: 4}, greet)
//
// [Kind.Serve] calls the handler for each job until ctx is done. An error
// fails the attempt; see also [Snooze], [RetryAfter] and [Permanent]. A job may
// run more than once. [Client.Serve] takes a handler of plain bytes.
//
// # Steps
//
// A handler can save results with [Leased.Step], so that a later attempt does
// not repeat them. It can wait without a slot for child jobs ([Leased.Run]), for
// a value from [Client.Answer] ([Leased.WaitFor]), or for a time ([Leased.Sleep]).
//
// # Errors and failover
//
// An error response is returned as the [*jobs.Error] that the node sent.
//
// A Client may be given both nodes of a pair. A call fails over immediately if
// a node is down, stopping or busy, and after half a second if it hangs. When
// all nodes have failed, the call backs off and retries a bounded number of
// times. Unless Task.Unique is set, a job carries an Idempotency-Key, so a retry
// never creates a second job. If no node can be reached, the error is
// [ErrUnreachable].
//
// # Compatibility
//
// Functions that are marked as unsupported, and the types that only they use,
// are exported for the workmanager command. They may change in any release.
package client

// This map of files is for contributors, so it is not part of the package comment.
//
// Every call passes through these:
//
//	client.go    the settings, the connections and the token; env.go reads the settings from the environment
//	request.go   builds one request and reads its response (Client.do)
//	failover.go  the one retry loop: which errors and statuses are retried, and the backoff
//	hang.go      detects a node that accepts connections but does not respond
//	idle.go      closes the idle connections when a reused one times out
//	stale.go     leaves a node that cannot store its peer's changes, or is catching up
//	repeat.go    repeats a refused request behind a proxy
//	peer.go      finds the other node of a pair, and chooses the node to start with
//	enrol.go     exchanges a worker's enrolment token for credentials
//	errors.go    turns an error response into a *jobs.Error
//	trouble.go   hints for a wrong URL, certificate or proxy; redact.go removes passwords from URLs
//	oldnodes.go  ErrOldNode, for a route that a node lacks
//
// Submitting jobs:
//
//	task.go     the options of a program job, and their one encoder
//	headers.go  a job's headers: Client.Headers, and the warnings when they are dropped
//	submit.go   one program job (Submit, Run), and its attached files (Upload)
//	enqueue.go  one hash job
//	batch.go    a stream of jobs of both types
//	followup.go names a handler's job in its submits, and marks the first as follow-ups
//	data.go     sources of a job's data
//	json.go     typed inputs and handlers; kind.go ties their types to a kind's name
//	cron.go     schedules
//
// Reading and changing jobs:
//
//	wait.go       gets a job, or waits for its end; requestpool.go bounds the concurrent reads
//	jobs.go       lists, cancels and retries jobs; reschedule.go moves a job's start
//	view.go       converts a job in a response to a jobs.View
//	download.go   inputs, outputs and stderr, resumed and verified
//	results.go    the results of hash jobs
//	endedfeed.go  the feed of ended program jobs
//	browse.go     searches, bulk actions and pauses
//	purge.go      the purge of a label, which outlasts a restart
//	logs.go       live logs
//	watch.go      the long polls that concurrent waits and follows share
//	follow.go     the live text of a job
//	answer.go     gives a job an answer, and lists its steps and children
//	limit.go      each kind's concurrency, rate and defaults
//	programs.go   registered programs
//	status.go     a node's status, the fleet and quarantines
//
// Executing jobs:
//
//	serve.go         Serve, a long-running worker; serveslots.go decides how many jobs it leases
//	servehandler.go  calls a handler, and detects stuck ones
//	servestop.go     recognises the failures that a stop has caused
//	serveprocess.go  Serve in a handler process, which gets its jobs from a local worker
//	failurelog.go    logs a failed attempt
//	emit.go          holds and uploads the text that handlers emit
//	retrylater.go    the errors by which a handler snoozes, delays or fails a job
//	work.go          leases one program job (Work, Take); leasebatch.go leases and renews many
//	lease.go         renews, completes, fails and releases a lease
//	resend.go        repeats a report that the nodes refuse for the moment
//	spool.go         buffers an input or output in memory or in a temporary file
//	handlernodes.go  polls for the handler programs of a worker of the fleet
//	hashworker.go    leases and reports hash jobs; leaseroute.go chooses the node
//
// The steps of a job:
//
//	step.go         Step; stepwait.go has WaitFor and Sleep, and steprun.go the child jobs
//	stepoutputs.go  reads and decodes the outputs of children
//	stepattempt.go  coordinates an attempt's calls, and decides when they end it
//	stepfailure.go  retries a failed step, and decides when its failure is final
//	stepchain.go    reads and extends the saved steps
//	plainwait.go    the alarm for handlers that all wait for other jobs in their slots
//
// For "workmanager run":
//
//	own.go        submits, leases and reports jobs that the submitter executes itself
//	ended.go      the ended jobs of a run
//	heartbeat.go  the progress of a run
//	timeline.go   the attempts of a run by host and slot
//
// Tests that import the node are in the directory integration.
