// Package admission decides whether the API serves a connection or a request, and what the request may
// consume. No caller, by token or address, can exceed its share. The package is independent of routes and
// jobs: package auth identifies the caller, and web/server/routes.go lists the roles that may call each route.
//
// A request passes through the parts of a [Gate] in this order:
//
//	conns.go      the limits on connections, for the node and for each address
//	address.go    the caller's address, also behind a trusted proxy
//	gate.go       Gate: checks the Host header, the credentials and the role, and grants the caller's rights
//	accounts.go   rate limits on requests, bytes and unknown tokens; the number of long polls and batches
//	allowance.go  Allowance: the memory that one request reserves, and the abort of a stalled transfer
//	budget.go     the pools of that memory, their sizes, and the order in which requests wait for them
//	garbage.go    collects garbage before a large request allocates
//	revoked.go    long polls, which end when the server stops or the credentials are revoked
//
// Two files keep a record:
//
//	audit.go      AuditLog: operators' actions, logins, enrolments and rejected callers
//	refusals.go   the counts of rejections by reason, and Stats for the metrics
//
// The tests that need a whole server are web/server/server_admission_*_test.go.
package admission
