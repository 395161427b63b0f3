// Package queue enqueues and leases hash jobs, and lists, cancels and retries jobs of both types.
// Writes go through node/commit, which node/tasks uses for program jobs too.
//
//	client ─▶ web ─▶ Queue ─▶ jobs/store (SQLite, one writer)
//	                  │  ▲
//	       jobs/lease │  │ reports
//	                  ▼  │
//	                 workers
//
// The lease table has the open jobs whose home (the node allowed to lease a job) is this node: the
// first jobs in memory (the window) and the rest on disk, read page by page. Commits keep the table in
// step with the rows, the jobs' replicated state. v1 is the first hash of a job's chain.
package queue
