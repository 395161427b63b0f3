// Package shared is the client side of "workmanager run --node".
//
// A Node (node.go) gives the engine its backend, which drives a Run:
//
//	backend.go    prepares and executes a job for the engine
//	collect.go    fetches its outputs
//	heartbeat.go  applies the node's pauses and cancellations, and uploads live logs
//
// A Run (run.go) submits each job under an idempotency key, so that a repeated submission finds the earlier
// result. It then leases the job and has this machine execute it, unless a worker leases it first. The command
// always comes from memory, never from a node's response. The node stores the outputs.
//
//	job.go        the description and state of a job
//	submit.go     submits jobs; attachments.go uploads the files that all of them need
//	await.go      leases a job, or waits for a worker; follow.go polls for ended jobs
//	output.go     downloads an output, and detects a lost one
//	monitor.go    sends the heartbeats
//	queue.go      the calls to the node
package shared
