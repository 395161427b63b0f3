// Package mutant names the rules of replication. scripts/mutants breaks each in turn, to prove that a test notices.
package mutant

// Broken reports whether a rule is switched off. It is always false, except in the tests that scripts/mutants builds.
func Broken(string) bool { return false }

// Replication rules that the simulator (node/tools/sim) breaks in turn, to prove that each violation is
// detected.
//
// Each comment states the correct behavior. A node's feed is its rows in commit order, numbered by lseq. The peer
// reads the feed in batches (see jobs.Chunk), and its cursor records how far it has read. A reset discards an invalid
// cursor, and a backfill then rereads the feed. A boot is one start of a node. The floor is the time before which
// both nodes delete ended jobs. A write is confirmed once it is known to be on the peer's disk. To pull a result
// is to consume it, so that it is delivered once. In the names, Copy means a row sent by gossip.
const (
	RuleOpenBelowFloor      = "M1"         // open rows below the floor are accepted; the mutant refuses them
	RuleReset               = "M2"         // a reader whose cursor is no longer valid rereads the feed from the start
	RuleEcho                = "M3"         // a merged row that differs from the received row is sent back
	RuleWaitFollowsRow      = "M4"         // a write is confirmed by its row's current lseq, which may have changed since the write
	RuleBootChain           = "M5"         // a cursor is valid only if the sender's BootChain covers it
	RuleViaBoot             = "M6"         // an unchanged row is not sent back to the boot that sent it, but is sent to a later boot
	RuleFloor               = "M7"         // rows are deleted only when below the floor, never by age alone
	RuleFloorAgreed         = "M8"         // both nodes agree on the floor before any row is deleted
	RuleBothStretches       = "M9"         // during a backfill a cursor confirms only the ranges already read
	RuleRefillRestarts      = "M10"        // a reset during a backfill restarts the backfill
	RuleRowsBeforeCursor    = "M11"        // a cursor is committed in the same transaction as the rows that it covers
	RuleConfirmedWhenAsked  = "M12"        // rows are confirmed by the peer's next feed request, not when sent
	RuleTimeoutIsLocal      = "M15"        // a write that the peer does not confirm in time succeeds with durability "local"
	RuleCoveredRow          = "M18"        // a row counts as on both nodes only once the peer's cursor has passed it
	RuleCopyMovesNothing    = "M19"        // a row received by gossip advances no cursor
	RuleCopyConfirmsNothing = "M20"        // a row sent by gossip does not count as stored on the peer
	RuleCopyAboveFloor      = "M21"        // a row received by gossip is ignored if below the floor
	RuleResultsCovered      = "M22"        // Chunk.RCov (all results so far were sent) is valid only in a chunk that ends the feed
	RulePurgeWins           = "M23"        // in a merge, a purged row wins over every other state
	RuleLateChunk           = "M24"        // a chunk that was requested from an outdated cursor does not advance the cursor
	RuleLaterBirth          = "M25"        // a merge counts retention from the later creation time
	RuleAskBeforeDenying    = "M26"        // a node queries the peer before it reports a job as not found
	RuleRetryWins           = "M27"        // in a merge, a retried job wins over its earlier failure
	RulePeerPlaceKept       = "M28"        // a client's results cursor also keeps the client's position at the other node
	RuleObsoleteFails       = "M29"        // an open row below the floor fails at a node that lacks the job
	RulePulledWhenWritten   = "pull-early" // a result is marked as pulled once its response was written
	RuleKeyAtBoth           = "pull-key"   // both nodes record which results were returned for a pull's idempotency key
)

// Rules for blobs and claims (requests to run an attempt). A version is one state of a row. A version from the peer
// is parked (stored, but not applied) until its blobs are fetched. An Effect acknowledges to the peer that a row is
// applied with its blobs. See also node/tests/pairtest/mutants_test.go.
const (
	RuleHoldThenLook       = "C2"   // a writer protects a blob from deletion before checking that it exists
	RuleRowThenUnlink      = "C3"   // a file is unlinked after the commit that removes its last reference
	RuleUnlinkAtEnd        = "C3b"  // an unreferenced file is also unlinked when the last such protection ends
	RuleParkedFreesNone    = "C3c"  // parking a version deletes no file of the current row
	RuleCompareAtStart     = "C4"   // at startup, rows are checked against the blob files on disk
	RuleReadAnew           = "C4b"  // the peer's feed is reread if that check finds a row's file missing
	RuleContentFirst       = "C5"   // a version is applied only once its blobs are on this node
	RuleParkedIsDurable    = "C5b"  // a version is parked in the transaction that moves the cursor
	RuleLateParksNothing   = "C5c"  // a chunk requested from an outdated cursor neither parks nor unparks a version
	RuleLastOneCounts      = "C6"   // a newly parked version replaces the job's parked version; the two are never merged
	RuleLookAgain          = "C7"   // a parked version is rechecked when the current row changes
	RuleRowInAnswer        = "C8"   // a node that lacks a requested blob responds with its current row of the job
	RuleLateAnswer         = "C8b"  // such a response is ignored if the requested version is no longer the parked one
	RuleGiveUp             = "C9"   // a parked version is dropped if neither node has its blob
	RuleMissingIsKnown     = "C9b"  // if the dropped version was the job's only row, the job is recorded as missing its input
	RuleMissingLoses       = "C9c"  // in a merge, any row wins over a row that is missing its input
	RuleOnlyWanted         = "C10"  // a fetched blob is kept only if it is still needed when it arrives
	RuleEffectIsTold       = "C12"  // a row with blobs is confirmed by an Effect, not by the cursor
	RuleOnlyEffectsAreTold = "C12b" // no Effect is sent for a parked version
	RuleEffectAfterRow     = "C12c" // an Effect counts only once the peer has read the awaited version
	RuleEffectStillTrue    = "C12d" // no Effect is sent once a later version is parked
	RuleCopyParksNothing   = "C11"  // a row received by gossip does not change parked versions
	RuleUnlinkThenConfirm  = "C13"  // purged blobs are unlinked before the purge is confirmed
	RuleSharedStays        = "C13b" // a purge keeps blobs that another job references
	RuleDroppedTogether    = "C14"  // parking a version extends the current row's retention to that of the version
	RuleExpiredNamesNone   = "C14b" // a row whose output has expired references no blob
	RuleWholeWithContents  = "C15"  // a node has caught up only when it has the blobs as well as the rows
	RuleParkedSince        = "C15b" // a version that replaces a parked one inherits the time when that one was parked
	RuleResultsWait        = "C16"  // Chunk.RCov is not recorded while a result is parked
	RuleCheckFetched       = "C18"  // fetched blobs are verified against their hash
	RuleCheckOffered       = "C18b" // blobs are verified before leaving a node
	RuleRunTravels         = "C19"  // in a merge of two Briefs, the later RunState wins
	RuleParkedIsNotBoth    = "C20"  // a row is not shown as on both nodes while it may be parked
	RuleSweepAtStart       = "C4d"  // unreferenced files are deleted at startup
	RuleClaimOnce          = "L1"   // only the first claim of an attempt succeeds
	RuleClaimAtPeer        = "L2"   // the node whose name sorts first decides the claims of both nodes
)

// Rules for the limits of kinds; see replica.Limiter.
const (
	RulePermitHoldsSlot  = "K1" // a permit counts against the concurrency limit
	RulePermitHoldsStart = "K2" // a permit counts against the rate limit
	RulePermitAtPeer     = "K3" // a lease needs a permit from both nodes
	RuleStartsSurvive    = "K4" // a restarted node recovers the recent attempt starts from its disk and from the peer
)

// Rules for groups.
const (
	RuleOrderAgreed = "G1" // an ordered job is leased only if it is ready on both nodes
	RulePlaceRaised = "G2" // a new job sorts after the open jobs of its group, even if the clock is behind
)

// Rules for a node that may be behind, that is, may lack rows that its peer has; see sync.State. A frame is one
// message of the peer's reply to a feed request.
const (
	RuleBehindAtStart   = "B1"  // a node is behind from its start until it has read the peer's feed
	RuleRowsAreFrames   = "B1b" // each row received counts as a sign that the peer's feed is arriving
	RuleSilenceIsAlone  = "B1c" // a node that receives no frames from the peer considers itself cut off, whatever gossip reports
	RuleFirstServes     = "B1d" // if both nodes are behind, one that cannot keep up with the peer's feed serves anyway
	RuleBehindRefuses   = "B2"  // a node that is behind refuses the requests that need up-to-date rows
	RuleParkedGroupKept = "B2b" // no unique job is replaced while a job of its group waits for a blob
	RuleReasonHolds     = "B3"  // the peer's refusal is never overruled if it names an open earlier job that is leased there or has not arrived here
	RuleOrderAskedAgain = "B3b" // an OrderQuestion that times out is sent again
	RuleClaimAskedAgain = "B3c" // a claim of an ordered job that times out is sent again
	RuleSuccessorOnBoth = "B4"  // a unique job is replaced only once its successor is on both disks
	RuleAgreedJobKept   = "B4b" // a unique job is not replaced while the peer may be starting it
	RuleHandOver        = "B5"  // a node that shuts down first lets the peer read its last rows
)

// Rules for a node that is slow but alive.
const (
	RuleFramesWhileReading = "S1" // a node sends frames while it reads the rows of a reply
	RuleLagDelaysTimers    = "S2" // leases, claims and cron slots wait for the rows that are still in the peer's feed
	RulePausedIsBehind     = "S3" // a node whose process was paused is behind, as after a start
	RulePausePostpones     = "S4" // a pause postpones a deadline by its own length, and never restarts it
)

// Rules for a node that stops or returns.
const (
	RuleFinishBeforeStop     = "R1"  // a node that shuts down first finishes its open lease rounds and pulls, and the peer's pulls of its results
	RuleNoPullDuringStop     = "R1b" // it begins no further pull
	RuleNoHoldDuringStop     = "R1c" // it reserves no further result for the peer's pulls
	RuleNoLeaseAfterHandOver = "R1d" // it begins no commit of a lease once its hand-over has begun
	RuleHandOverAwaitsLease  = "R1e" // its hand-over waits for the commits of leases that have begun
	RuleRejoin               = "R2"  // after a start or a pause, a node is behind until its peer has echoed a new ack token
	RuleEchoAfterDecisions   = "R2b" // the peer echoes that token only after the lease rounds and pulls that it had begun
	RuleRejoiningKeepsJobs   = "R2c" // the peer takes over no hash job while it is about to echo that token
	RuleWithholdAfterPause   = "R3"  // after a pause, a node withholds a lease that its peer has superseded
)

// Rules for the start of a job's work; see jobs.Task.Started.
const (
	RuleStartIsMerged        = "T1" // a start is merged apart from the state of the lease
	RuleStartNeedsCurrentRow = "T2" // a node that is behind refuses a request that contains a start
)

// Rules that have no mutant. The simulator has its own code for them, so breaking them there would prove nothing
// about a node.
const (
	RuleWaitBeforeCommit = "M13" // a write registers its wait for the peer's confirmation before it commits
	RuleFollow           = "M16" // a node keeps reading the peer's feed even if gossip announces no new rows
	RuleTakeOverSlowly   = "M17" // a dead peer's jobs are taken over in bounded batches as the workers need them, not all at once
	RuleFileThenRow      = "C1"  // a blob is durable before the row that references it
	RuleLostRowComesBack = "C4c" // a peer that sent a row and later lost it is sent the row again
	RuleOwnChange        = "C7b" // a version applied by that recheck counts as a local change
)
