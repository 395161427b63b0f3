// Package node wires the packages below into one node of the pair.
//
//	node/commit  commits a write and waits for the peer
//	node/queue   hash jobs
//	node/tasks   program jobs
//	node/verify  recomputes values, quarantines workers
//	node/status  snapshot, forecast, history, why a job waits
//	node/fleet   the scheduler of the EC2 workers
//	node/pull    hands out results without losing any
//	node/keys    certificates and tokens
//
// New opens what a node needs and starts nothing. Run starts every service, and stops them
// from the outside in, each step with its own bound, in all under five seconds: new jobs
// are refused and long polls answered; the worker hands back its leases, with its progress;
// requests under way end; the writer commits what still waits; the files are closed.
package node
