// Package worker leases jobs from nodes over HTTP. [Run] chooses between hash jobs and program jobs, reacts to
// Spot notices, and stops a worker that the nodes keep rejecting. [Work] is the lease loop for a user's programs,
// and [Registered] for an operator's. [Drive] renews and reports one lease. Package handler has the processes
// of handlers.
//
//	run.go            Config and Run
//	ec2.go            the identity of an instance, and Spot notices
//	activity.go       ends a worker that is idle or cannot reach a node; rejection.go ends a rejected one
//	worker.go         Work, and its Options
//	registered.go     Registered, and the choice of a sandbox
//	scheduler.go      assigns cores and memory to jobs
//	oom.go            withholds a slot after a job was killed for lack of memory
//	oom_group.go      halves the slots after the worker itself was killed with its jobs
//	lease.go          Drive; workerlease.go batches renewals and reports
//	job.go            runs one job: its command, environment and exit code
//	canary.go         detects a stop signal that has reached the programs too
//	snooze.go         the time for which a program snoozes its job
//	livelog.go        uploads the log of a watched job
//	workspace.go      the worker's directory, and the errors that are the machine's fault
//	slotdir.go        the working directory of a slot; filecache.go caches attached files
//	handlers.go       the handler processes of --handlers
//	fleethandlers.go  the handler programs that the nodes assign; handlerversion.go runs one version
//	versionslots.go   shares a program's slots between its versions
package worker
