// Package server serves the public HTTP API: it turns each request into calls of [Queue], [Tasks], [Reader] and
// the other dependencies in [Config], and their results into a response. It has no direct access to the store,
// the lease table or the peer. The caller opens the listener.
//
// A request takes this path:
//
//	server.go             Server and Config; timeouts, panics, and the check that a caller has rights
//	server_listener.go    the response to a rejected connection
//	routes.go             the table of routes, each with its roles, query parameters and handler
//	package admission     authenticates the caller, and applies the limits on rates, connections and memory
//	routes_query.go       warns of unknown query parameters, or rejects them
//	server_handle.go      turns a function from request to response into a handler
//	server_transport.go   reads bodies and writes responses within the memory budget; estimates of sizes
//	request_*.go          parse queries, single values, numbers, times and NDJSON, and validate JSON
//	response_encode.go    encodes the results of hash jobs
//	server_errors.go      the HTTP status of each error code, and the problem document
//	server_stale.go       marks the responses of a node that cannot store its peer's changes, or is catching up
//
// server_errorcounts.go counts those errors, and server_dependencies.go has the interfaces that several
// handlers share. Each prefix below has the handlers of one resource.
//
// Submitting jobs:
//
//	submit_options.go     the table of job options, from which queries, JSON and schedules are parsed
//	submit_submission.go  the steps that all routes share, and the data of a hash job
//	submit.go             POST /v1/jobs; submit_json.go reads the members of a JSON job
//	submit_headers.go     reads the headers that a job carries to its handler
//	submit_parent.go      reads which job's handler submits
//	submit_enqueue.go     PUT /enqueue
//	submit_kind.go        POST /v1/kinds/{kind}/jobs
//	submit_raw.go         POST /v1/jobs/raw: a line of JSON, and then the input
//	submit_run.go         the routes that submit a job and wait for its output
//	submit_program.go     checks and commits a program job; submit_input.go stores its input
//	submit_batch*.go      POST /v1/jobs/batch: the pipeline, a line, the order in groups, and spooled replies
//
// Reading and changing jobs:
//
//	jobs.go               one job, or a page of jobs; jobs_list.go has the cursors of a pair, and short IDs
//	jobs_*.go             cancel and retry, reschedule, checkpoints and receipts
//	results*.go           the feeds of results and of ended jobs, and POST /pullCompleted
//	blobs_*.go            upload attached files; download a job's input, output and stderr
//	steps.go              a job's steps, answers and waits
//	children.go           its child jobs
//	browse.go             filters; runs and kinds; bulk actions; pauses
//	browse_slots.go       which lists are scans, and which are lookups
//	browse_failures.go    failed and retrying jobs, by cause
//	browse_watch.go       one long poll for the ends and the texts of many jobs
//	browse_*.go           a kind's activity, a run's heartbeats, logs, live texts, and timelines
//	schedules.go          cron schedules
//	kindlimits.go         a kind's limit on concurrency or rate, and its defaults
//
// Workers:
//
//	leases.go             lease, renew, complete, fail or release one program job
//	leases_batch.go       lease and renew many at once, and download the files of a lease
//	leases_reports.go     report many attempts at once, and lease a job by its ID
//	hashworkers.go        leases and reports of hash jobs
//	programs.go           registered programs; programs_handlers.go sends handler programs to the fleet
//	channels.go           commands and events of Celery workers, which package channel keeps
//
// Operating a node:
//
//	status.go             the status, health checks and GET /metrics; status_viewer.go hides parts from clients
//	status_events.go      the event stream; status_decisions.go adds the scheduler's decisions
//	status_history.go     the history of the queue, and explanations of jobs
//	fleet*.go             operators' commands to the fleet, quarantines, and the download of the worker binary
//	login.go              the dashboard's login, and the enrolment of workers; login_instance.go for EC2
//	audit.go              GET /v1/audit
//
// Package api has the JSON types, and web/openapi.yaml is the contract. Package auth identifies callers, package
// upload reads bodies, package wire converts between jobs and their JSON, and package metrics has the table
// of metrics. Package pages serves the dashboard and the manual, which package web embeds.
//
// Guarantees: hash data is hashed on arrival and never kept; a request of any size costs bounded
// memory; a slow client cannot hold a connection forever; a panic ends only the request; every error
// is a problem document that names the field and the limit; no caller, by token or address, can
// exceed its share; and a route that is not public fails unless the request's context carries the
// caller's access rights (see requireRights). Without an [auth.Keeper] every caller may call every route,
// with a Host header that [auth.Hosts] accepts.
package server
