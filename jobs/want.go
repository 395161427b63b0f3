package jobs

import (
	"io"
	"time"
)

// A node takes a version of a job from its peer only when the contents that it names are
// here. Until then the version is parked, beside the row in effect, and the node asks the
// peer for what it lacks.

// Want asks the peer for one content of a parked version.
type Want struct {
	ID   ID
	Sum  Value
	Size int64
	Boot ID   // of the peer when it sent the version
	LSeq LSeq // its number there
}

// SizeClasses is how many classes of size are fetched side by side: a large content holds up
// no small one, and small ones do not keep it waiting for ever.
const SizeClasses = 3

// SizeClass returns the class of a content, the smallest first.
func (w Want) SizeClass() int {
	switch {
	case w.Size <= 256<<10:
		return 0
	case w.Size <= 8<<20:
		return 1
	}
	return 2
}

// Parking sums up the parked versions of a node. A job gets a number when it is parked, and
// keeps it when a newer version takes the place of that one.
type Parking struct {
	Jobs  int
	Bytes int64  // that are asked for
	Next  uint64 // number to be given

	// Of the job that has been parked for the longest time:
	Oldest uint64
	Since  time.Time
	Boot   ID   // of the peer
	From   LSeq // of its first parked version there
}

// Any reports whether a version is parked.
func (p Parking) Any() bool { return p.Jobs > 0 }

// Offer is the peer's answer: the bytes, or what the job has become meanwhile, or neither,
// since it has none of them.
type Offer struct {
	Body io.ReadCloser
	Row  *Row
}

// Effect tells the peer that a row of its feed which names contents is in effect here, at
// that rank or above.
type Effect struct {
	ID   ID
	Rank Rank
}

// Rules of blobs and claims that tests break one at a time, like those of rulenames.go. See
// node/sim and node/programs_mutants_test.go.
const (
	RuleFileThenRow        = "C1"   // a content is durable before the row that names it
	RuleHoldThenLook       = "C2"   // who is about to name a content holds it before it looks for it
	RuleRowThenUnlink      = "C3"   // a file goes after the commit that leaves it without a name
	RuleUnlinkAtEnd        = "C3b"  // also at the end of the last hold
	RuleParkedFreesNone    = "C3c"  // a parked version frees no file
	RuleCompareAtStart     = "C4"   // rows and files are compared at the start
	RuleReadAnew           = "C4b"  // the feed is read anew if a row lacked its file
	RuleLostRowComesBack   = "C4c"  // a peer that has less than it once sent gets that back
	RuleContentFirst       = "C5"   // a version takes effect only with its contents
	RuleParkedIsDurable    = "C5b"  // it is parked in the transaction that moves the cursor
	RuleLateParksNothing   = "C5c"  // a late chunk neither parks nor frees a version
	RuleLastOneCounts      = "C6"   // parked versions are replaced, never merged
	RuleLookAgain          = "C7"   // a parked version is looked at again when the row in effect changes
	RuleOwnChange          = "C7b"  // what takes effect this way is this node's own change
	RuleRowInAnswer        = "C8"   // an answer without bytes has the peer's row
	RuleLateAnswer         = "C8b"  // an answer without bytes counts only for the version asked for
	RuleGiveUp             = "C9"   // a version whose content nobody has is given up
	RuleMissingIsKnown     = "C9b"  // a job without any other row is not forgotten
	RuleMissingLoses       = "C9c"  // any row wins over one that is missing its input
	RuleOnlyWanted         = "C10"  // a content that came late is kept only if it is wanted
	RuleEffectIsTold       = "C12"  // a row that names contents is confirmed by its effect, not by the cursor
	RuleOnlyEffectsAreTold = "C12b" // and a parked version is not in effect
	RuleEffectAfterRow     = "C12c" // an effect counts only once the peer has read the version that waits
	RuleEffectStillTrue    = "C12d" // and is not told once a later version is parked
	RuleCopyParksNothing   = "C11"  // a copy by gossip leaves parked versions alone
	RuleUnlinkThenConfirm  = "C13"  // purged contents are gone before the purge is confirmed
	RuleSharedStays        = "C13b" // but for those that another job names
	RuleDroppedTogether    = "C14"  // parking a version raises the retention of the row in effect
	RuleExpiredNamesNone   = "C14b" // a row whose output has expired names nothing
	RuleWholeWithContents  = "C15"  // a node is whole when it has the contents, too
	RuleParkedSince        = "C15b" // a version is parked since the one that it replaces was
	RuleResultsWait        = "C16"  // no results position is noted while a result is parked
	RuleOlderGetsNone      = "C17"  // a peer of an older release gets no job of a kind
	RuleOlderIsRefused     = "C17b" // and no feed without them
	RuleCheckFetched       = "C18"  // fetched bytes are compared with their name
	RuleCheckOffered       = "C18b" // and so are those that leave a node
	RuleRunTravels         = "C19"  // of two briefs the one with the later run counts
	RuleParkedIsNotBoth    = "C20"  // a row is not shown as on both while it may be parked
	RuleSweepAtStart       = "C4d"  // files that no row names are deleted at the start
	RuleClaimOnce          = "L1"   // only the first claim of an attempt passes
	RuleClaimAtPeer        = "L2"   // the node whose name sorts first settles the claims of both
)
