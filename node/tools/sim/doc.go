// Package sim runs the replication engines and stores of two nodes on a simulated network, clock and disk, with faults
// drawn from a seed, and checks the nodes' guarantees. It does not run whole nodes, and leaves these to other tests:
//   - HTTP, TLS, authentication and admission: packages web/server and node/tests/e2e.
//   - The dispatcher, cron and the lease table of hash jobs: packages node/service/programjobs, node/service/hashjobs and node.
//   - The engine's loops and transport, and memberlist: package sync.
//   - SQLite, tickets, lease expiry and reports, unless it has --store sqlite. Package jobstest holds both stores to one contract.
//   - Concurrency and group commit, since it takes one step at a time: the race detector.
//   - Workers, the runner and the fleet: package node/tests/e2e, and "workmanager simulate fleet".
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
// Violations and tests name these invariants by number. Other packages test I4, I11 and I13.
//
//	I1   A job that was acknowledged as "both" survives the loss or rollback of one disk, and returns to that disk.
//	I2   A crash loses nothing that the node has committed.
//	I3   Once the faults end, both nodes get equal rows, and no others than the clients' jobs.
//	I4   The merge is commutative, associative and idempotent, and never moves a row back.
//	I5   A result is right, and a node that has shown it never shows an earlier state or another value.
//	I6   Retention deletes only jobs that have ended.
//	I7   A deleted job does not open again, except after a rollback or a new submit of its key.
//	I8   A node's lseq rises with each change, in commit order, also across restarts.
//	I9   The peer's rows and the cursor behind them are committed together.
//	I10  After the first contact a pair works without gossip, and gossip alone confirms nothing.
//	I11  The cost of catching up follows the changed rows, not the size of the store.
//	I12  The survivor can soon lease the open jobs of a dead node.
//	I13  Mistaking a node for dead repeats at most one job for each worker.
//	I14  A committed write is acknowledged as "both" or "local", or its error reports that it was committed.
//	I15  A reader of the results sees each one that is kept, even if it changes nodes, unless its cursor is reset.
//	I16  Once a purge is on both nodes, neither has the job's values. Only a rollback brings them back, for a while.
//	I17  A node never denies a job that its peer has, even if it cannot ask the peer.
//	I18  A consumer gets each result at least once.
//	I19  A pull that is repeated with its key returns the same results.
//	J1   A retry reopens a failed job.
//	J2   A checkpoint lies before the end of its chain.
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
