// Package queue enqueues and leases hash jobs, and lists, cancels and retries jobs of both types.
// Writes go through node/commit, which node/tasks uses for program jobs too.
//
//	client ─▶ web ─▶ Queue ─▶ jobs/store (SQLite, one writer)
//	                  │  ▲
//	       jobs/lease │  │ reports
//	                  ▼  │
//	                 workers
//
// The lease table holds the open jobs of this node, the first of them in memory and the
// rest on disk, read page by page. Commits keep it in step with the rows.
package queue
