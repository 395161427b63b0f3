// Package sim runs the replication engines and stores of two nodes on a simulated network, clock and disk, with faults
// drawn from a seed, and checks the nodes' guarantees. It does not run whole nodes, and leaves these to other tests:
//   - HTTP, TLS, authentication and admission: packages web and node/e2e.
//   - The dispatcher, cron and the lease table of hash jobs: packages node/tasks, node/queue and node.
//   - The engine's loops and transport, and memberlist: package sync.
//   - SQLite, tickets, lease expiry and reports, unless it has --store sqlite. Package jobstest holds both stores to one contract.
//   - Concurrency and group commit, since it takes one step at a time: the race detector.
//   - Workers, the runner and the fleet: package node/e2e, and "workmanager simulate fleet".
//
// Terms used in this package:
//   - A row is a job's replicated state. A node's feed lists its rows by lseq, a sequence number in commit order.
//     An rseq numbers results in the same way.
//   - A chunk is one page of a feed. A boot identifies one start of a node.
//   - A hash job's home is the node that may lease it.
//   - A row from the peer is parked while its blobs are missing, and in effect once it is applied.
//   - The floor is the time before which both nodes delete ended jobs. They agree on it in a floor round, in which a
//     node makes a promise: a durable guarantee that it will create no row older than a given time.
//   - A write is acknowledged as "both" if the client is told that it is durable on both nodes.
//   - A node's shadow is the simulator's own copy of its rows. The oracle is the code that checks the guarantees.
//   - A crash point is a place in the code where the simulator may kill a node.
//
// sim.go has the Config and the outcome. The simulation of hash jobs:
//
//	world.go             the two nodes and the order of events; node.go is one node
//	network.go           delays and loses messages; faults.go crashes nodes and damages disks
//	clients.go           submits and works on jobs; pulls.go and readers.go fetch results
//	oracle.go            checks the guarantees
//
// The simulation of program jobs:
//
//	programs.go          the world; programs_node.go, programs_network.go and programs_store.go are its parts
//	programs_clients.go  submits jobs; programs_leases.go works on them
//	programs_delays.go   delays and snoozes; programs_groups.go has groups, and programs_floor.go retention
//	programs_faults.go   cuts links, crashes nodes and damages disks
//	programs_oracle.go   checks the guarantees
//
// limits.go simulates the limits of kinds. A simulated node has one of two stores:
//
//	memstore*.go         in memory; it is frozen, so test new rules on real nodes in package node
//	files.go             the real store, in a directory
package sim
