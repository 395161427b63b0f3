// Package sync replicates jobs between two nodes. Each node holds all rows of
// both in its own store. It is imported as peersync.
//
// # What it promises
//
// A write that was confirmed as both is on both disks: it survives the loss of
// either node, disk included. A local one is on this node's disk and is
// replicated later by itself. Two nodes that are connected, and left alone,
// converge to equal rows, whatever was lost, repeated, delayed or restored from
// a backup before; only retention drops rows, and only those that have ended
// and that both nodes agreed to drop.
//
// It does not promise that a job is computed once: a live node that is
// considered dead goes on computing. It does not promise that the two nodes
// hand out different results during a partition.
//
// # The protocol in one page
//
// Rows are replicated, operations are not. Every commit that changes a row
// gives it the node's next lseq; the rows in lseq order are the feed, which has
// each row once, at its latest. A node requests the rows above its cursor from
// its peer, merges each with its own (jobs.Merge), and commits them with the
// new cursor in one transaction. Its next request carries that cursor, and so
// acknowledges the rows that it covers: writers that wait for the peer then
// return. Push, tail, catch-up and backfill are one path.
//
//	GET /peer/changes?boot&at&seen_head&me…    → HELLO ROW… HEARTBEAT… END
//
// The cursor is (boot, at, seen_head). It is valid while the server's boot
// chain has that boot with an end at or above seen_head. Otherwise numbers may
// have been assigned twice, since a disk was lost or restored, and the reader
// starts over: it follows new rows at once, and backfills the others beside
// them with a second cursor (back_at, back_to).
//
// A row that came from the peer, and has not changed since, is not sent back to
// the boot it came from (via); so an echo ends after one hop, and a peer that
// has lost its disk, and has another boot, gets everything.
//
// Only a row's home leases it. A dead node's rows are taken over one by one as
// they are leased; an idle node asks a live one for waiting rows. Three signals
// together decide whether the peer is dead: its connection, silence, gossip.
//
// Ended rows are dropped below one floor. It rises in rounds: both nodes
// promise to create no more rows below it, while each has read all of the
// other's; the retention of open rows below it restarts there.
//
// Gossip reports who is alive, wakes the reader and carries copies of changed
// rows while HTTP is cut. Nothing depends on it: muting it costs only time.
//
// On a network shared with others, HTTP is over TLS and a certificate proves a
// node's name, to its callers (Config.Dial) and to the nodes that it calls
// (checkCertificate); gossip is encrypted with a ring of keys. Config decides
// that; package node sets it.
//
// # Why not
//
//   - A log of operations: it has to be kept until the peer has read it, and trimmed.
//     Rows cost only as much as has changed, however long the peer was away.
//   - Raft, or a vote: two nodes have no majority, so either the death of one would stop
//     both, or a third node would have to be run.
//   - Taking over all jobs of a dead peer at once: a false alarm would then rewrite every
//     row at both nodes.
//   - Truncating to the last common number when an old disk comes back, as a log does:
//     the feed compacts, so a row may have moved past the reader. 11 of 4,000 simulated
//     runs lost one for good; without the boot in the echo rule 3,839 of 4,000 failed.
//   - Gossip for acknowledgments: a datagram may arrive late, twice or never.
//
// # Files
//
// The core is synchronous, takes time as an argument and has no goroutine: state.go,
// wait.go, floor.go, and the engine: engine.go, answer.go (requests of the peer), take.go
// (its replies), twin.go (two nodes with one name). The simulator (node/sim) drives it.
// Around it are follow.go and serve.go (HTTP), events.go (gossip and the engine), calls.go
// and consume.go (calls to the peer), repair.go (comparing) and run.go (the loops).
// Package wire has the messages and their encoding; package gossip runs memberlist.
package sync
