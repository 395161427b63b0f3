package admission

import (
	"sync/atomic"

	"workmanager/jobs"
)

// refusal is the reason for a rejected request or connection: the label of a metric.
type refusal int

const (
	refusedRate          refusal = iota + 1 // a caller sent too many requests
	refusedBytes                            // a caller sent too many bytes
	refusedUnknownTokens                    // an address sent too many unknown tokens
	refusedLongRequests                     // a caller has too many long polls, streams or batches
	refusedMemory                           // a caller holds too much memory
	refusedConns                            // all connections are in use
	refusedAddr                             // an address has too many connections
	closedIdle                              // an idle connection was replaced by a new one
	refusedBusy                             // the node reached its limit of open jobs, long polls or writes
	refusedDiskFull                         // the disk is full, or the database reached its limit
	refusedStopping                         // the node is shutting down
	refusedTooLarge                         // a body was too large
	refusedSlow                             // a body arrived too slowly
	refusedAuth                             // the caller is not authenticated
	refusedForbidden                        // the caller lacks the right, or sent an unknown Host header
	numRefusals
)

var refusalLabels = [numRefusals]string{
	refusedRate: "rate", refusedBytes: "rate_bytes", refusedUnknownTokens: "tries", refusedLongRequests: "caller_places", refusedMemory: "caller_memory",
	refusedConns: "connections", refusedAddr: "address_connections", closedIdle: "idle_closed",
	refusedBusy: string(jobs.CodeBusy), refusedDiskFull: string(jobs.CodeDiskFull), refusedStopping: string(jobs.CodeStopping),
	refusedTooLarge: string(jobs.CodeTooLarge), refusedSlow: "too_slow", refusedAuth: string(jobs.CodeAuth), refusedForbidden: string(jobs.CodeForbidden),
}

// codeRefusals maps error codes to reasons. jobs.CodeLimited is absent, because a rejection by a per-caller
// limit is counted by the code that enforces the limit.
var codeRefusals = map[jobs.Code]refusal{
	jobs.CodeBusy: refusedBusy, jobs.CodeDiskFull: refusedDiskFull, jobs.CodeStopping: refusedStopping, jobs.CodeTooLarge: refusedTooLarge,
	jobs.CodeTimeout: refusedSlow, jobs.CodeAuth: refusedAuth, jobs.CodeForbidden: refusedForbidden,
	jobs.CodeMisdirected: refusedForbidden,
}

// refusalCounts counts refusals since the start.
type refusalCounts struct{ n [numRefusals]atomic.Int64 }

func (c *refusalCounts) count(why refusal) { c.n[why].Add(1) }

// CountError counts an error response, if its code means that the request was rejected.
func (g *Gate) CountError(code jobs.Code) {
	if why := codeRefusals[code]; why != 0 {
		g.refused.count(why)
	}
}

// Stats describes the load on a Gate.
type Stats struct {
	Refusals map[string]int64 // rejected requests and connections since the start, for every reason
	Conns    int              // open connections
	Waits    int64            // open long polls, streams, watched jobs and batches
	Batches  int64            // open batches
	Callers  int              // tokens and addresses that have an account
}

// Stats returns the current statistics.
func (g *Gate) Stats() Stats {
	s := Stats{
		Refusals: map[string]int64{},
		Conns:    g.conns.len(),
		Waits:    g.longRequests[PlaceWait].Load(),
		Batches:  g.longRequests[PlaceBatch].Load(),
		Callers:  g.accounts.len(),
	}
	for why := refusal(1); why < numRefusals; why++ {
		s.Refusals[refusalLabels[why]] = g.refused.n[why].Load()
	}
	return s
}
