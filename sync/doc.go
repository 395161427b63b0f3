// Package sync, imported as peersync, replicates jobs between two nodes. Each node stores all rows of
// both.
//
// # What it promises
//
// A write that was confirmed as "both" is on both disks, and survives the loss of either node, disk
// included. A "local" write is on this node's disk and is replicated later. Two connected, idle nodes
// converge to equal rows, whatever was lost, repeated, delayed or restored from a backup before. Only
// retention drops rows, and only ended rows that both nodes agreed to drop.
//
// A job may be computed twice: a live node that is considered dead keeps computing. During a partition
// both nodes may deliver the same result.
//
// # The protocol in one page
//
// Rows are replicated, operations are not. Every commit that changes a row assigns the node's next
// lseq (local sequence number). The rows in lseq order are the feed, which has only the latest version
// of each row. A node requests the rows above its cursor from the peer, merges each with the local row
// (jobs.Merge), and commits rows and new cursor in a single transaction. The next request carries the
// cursor, and so acknowledges the covered rows: writers that wait for the peer then return. This one
// kind of request serves every purpose: delivering a new write, following the feed, catching up and backfilling.
// A chunk is the batch of rows in one reply, and a frame is one message within a reply, such as a row or a
// heartbeat. The head of a feed is its newest lseq.
//
//	GET /peer/changes?boot&at&seen_head&me…    → HELLO ROW… HEARTBEAT… END
//
// The cursor is (boot, at, seen_head), where a boot is a start of the serving node. A cursor is valid
// while the server's boot chain (its list of starts, each with its last lseq) has that boot, with a last
// lseq at or above seen_head. Otherwise a disk was lost or restored and numbers may have been assigned
// twice, so the reader starts over: the reader follows new rows at once, and backfills the others with
// a second cursor (back_at, back_to).
//
// A row that came from the peer and is unchanged is not sent back to the boot that sent it, which the row records as
// "via". So rows do not bounce between the nodes, while a peer that has lost its disk has a new boot and gets everything.
//
// A node is current, behind or alone; see State. One that is behind leaves all decisions to its peer. A node
// whose process has stood still for more than maxPause is behind. Lag makes no node behind: it delays the timers that a
// change at the peer could cancel; see Engine.Lag.
//
// A hash job is leased only by its home node. A node fetches waiting jobs from a peer that serves, and takes over the
// oldest ones, in batches, from a peer that is dead or behind. The peer is dead if it repeatedly refuses connections, or
// if it is silent and gossip agrees.
//
// Ended rows are dropped below a common retention limit, the floor. The floor rises in rounds: both
// nodes promise to create no more rows below the new floor, while each has read all of the other's
// rows. The retention of older open rows restarts at the floor.
//
// Gossip reports who is alive, wakes the reader and carries copies of changed rows while HTTP is cut.
// Nothing depends on gossip: muting gossip costs only time.
//
// On a shared network, HTTP is over TLS and a certificate proves a node's name, to callers
// (Config.Dial) and to called nodes (checkCertificate); gossip is encrypted with a ring of keys.
// Package node chooses these settings in Config.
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
//     runs lost a row permanently. When the rule that a row is not sent back to its sender
//     ignored the sender's boot, 3,839 of 4,000 failed.
//   - Gossip for acknowledgments: a datagram may arrive late, twice or never.
//
// # Parts
//
// Engine (engine.go) connects the parts and runs their loops (run.go). store.go has what it needs of a store.
// Three parts share one mutex and the state of the session. They start no goroutine, so the simulator
// (node/tools/sim) can drive them:
//
//	core.go        core, the protocol: take.go reads the peer's feed, and answer.go serves this node's
//	effects.go     acknowledges the rows whose blobs have arrived
//	floor.go       the rounds that raise the floor; yield.go decides how far
//	state.go       the state of the session, and when the peer counts as dead
//	nodestate.go   whether this node is current, behind or alone
//	decisions.go   the open leases, pulls and takeovers, for which a stop and a returning peer wait
//	pause.go       notices that this process has stood still
//	lag.go         how long ago each node last read the other's feed to its end
//	outbound.go    outbound: this node's rows until the peer confirms them; tail.go caches the newest
//	ack.go         how long a write waits for the peer; wait.go tracks the rows that it waits for
//	handover.go    waits at shutdown until the peer has all rows
//	peerview.go    peerView: the peer's last reported state; peer.go has the snapshot for the status
//	tooold.go      refuses a peer that is too old, and leaves the jobs to it
//	twin.go        handles two nodes with one name
//
// The others never take that mutex themselves:
//
//	pairing.go     which node may be the peer
//	monitor.go     counters and rate-limited warnings
//	transport.go   HTTP requests to the peer; dial.go chooses the address
//	follow.go      sends the core's requests; chunksize.go chooses their size during a backfill
//	serve.go       the routes below /peer/
//	events.go      gossip: membership, hints and copies of rows
//	blobs.go       fetches and serves blobs; inputcache.go fetches the inputs of failed jobs
//	unwritable.go  a node that cannot write blob files
//	compare.go     compares rows with the peer; summary.go has the call, and repair.go the search and repair
//	quarantine.go  shares the quarantined workers
//
// Each of the node's other calls to the peer is in one file with its handler:
//
//	calls.go       the type client, and lookups of jobs
//	consume.go     consuming pulls
//	dispatch.go    claims, permits and the workers of program jobs; order.go checks that a group's job may start
//	leased.go      the leases of hash jobs
//	onequeue.go    fetches waiting hash jobs, and forwards reports on running ones
//	runs.go        the heartbeats of runs
//	query.go       other state that is not replicated
//
// Package wire has the messages and their encoding; package gossip runs memberlist.
package sync
