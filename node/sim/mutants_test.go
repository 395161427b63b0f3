//go:build mutants

package sim

import (
	"os"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"workmanager/jobs"
)

// With the tag mutants the rule named in the environment is switched off in
// every test, to see what it does. Use -count=1: the test cache does not see this
// variable.
func init() { jobs.Break = os.Getenv("WORKMANAGER_BREAK") }

// rules are the rules that are switched off one at a time, with the seed to
// begin with and the runs that the simulator may take to notice. Where from is
// not 1 it is just before the first seed of a long search that noticed.
var rules = []struct {
	name, broken string
	from, runs   uint64
}{
	{jobs.RuleOpenBelowFloor, "refuse open rows below the floor", 1, 5000},
	{jobs.RuleReset, "truncate to the common boot instead of reset", 1, 2000},
	{jobs.RuleEcho, "do not send back a join that differs", 1, 2000},
	{jobs.RuleWaitFollowsRow, "a wait does not follow its row", 1, 5000},
	{jobs.RuleBootChain, "a bare cursor, without the boot chain", 1, 500},
	{jobs.RuleViaBoot, "leave out what came from the node, not from its boot", 1, 500},
	{jobs.RuleFloor, "drop by age", 1, 500},
	{jobs.RuleFloorAgreed, "drop by age and refuse unknown old rows", 1, 500},
	{jobs.RuleBothStretches, "two cursors, confirmed by the first alone", 1, 5000},
	{jobs.RuleRefillRestarts, "the second cursor is kept over a reset", 730, 5000},
	{jobs.RuleRowsBeforeCursor, "the cursor moves before its rows", 1, 5000},
	{jobs.RuleConfirmedWhenAsked, "confirmed when sent", 1, 500},
	{jobs.RuleWaitBeforeCommit, "a wait that begins after the commit", 1, 2000},
	{jobs.RuleTimeoutIsLocal, "a timeout is an error", 1, 2000},
	{jobs.RuleFollow, "news only by hints", 1, 2000},
	{jobs.RuleTakeOverSlowly, "all of a dead peer's jobs taken over at once", 1, 2000},
	{jobs.RuleCoveredRow, "both because the row exists", 1, 2000},
	{jobs.RuleCopyMovesNothing, "a copy moves the cursor", 1, 2000},
	{jobs.RuleCopyConfirmsNothing, "a copy confirms", 1, 2000},
	{jobs.RuleCopyAboveFloor, "a copy is taken below the floor", 7970, 5000},
	{jobs.RuleResultsCovered, "results covered by the feed's place", 1, 5000},
	{jobs.RulePurgeWins, "a purge is a state like the others", 1, 5000},
	{jobs.RuleLateChunk, "a late chunk moves the cursor", 1, 500},
	{jobs.RuleLaterBirth, "a merge forgets the later birth", 11, 20000},
	{jobs.RuleRetryWins, "a failure stands against a later retry", 1, 500},
	{jobs.RuleAskBeforeDenying, "once all was here, what is not here is nowhere", 1, 500},
	{jobs.RulePulledWhenWritten, "results are marked before their answer was written", 1, 500},
	{jobs.RuleKeyAtBoth, "what a key got is told to nobody", 1, 500},
}

// kindRules are those of contents, likewise.
var kindRules = []struct {
	name, broken string
	from, runs   uint64
}{
	{jobs.RuleFileThenRow, "a row before its file", 1, 500},
	{jobs.RuleHoldThenLook, "a content is named without a hold", 1, 500},
	{jobs.RuleRowThenUnlink, "a file goes before the commit", 1, 500},
	{jobs.RuleUnlinkAtEnd, "a file stays that nobody names in the end", 1, 500},
	{jobs.RuleParkedFreesNone, "a parked completion frees the input", 1, 500},
	{jobs.RuleCompareAtStart, "rows and files are not compared", 1, 500},
	{jobs.RuleReadAnew, "the feed is not read anew for a row without its file", 1, 500},
	{jobs.RuleLostRowComesBack, "a row that a running node has lost is not sent back", 5530, 5000},
	{jobs.RuleContentFirst, "in effect before its contents", 1, 500},
	{jobs.RuleParkedIsDurable, "parked in memory only", 1, 500},
	{jobs.RuleLateParksNothing, "a late chunk takes the place of what is parked", 1, 500},
	{jobs.RuleLastOneCounts, "parked versions are merged", 1, 2000},
	{jobs.RuleLookAgain, "looked at again only after a fetch", 1, 500},
	{jobs.RuleOwnChange, "what took effect late counts as the peer's", 1, 500},
	{jobs.RuleRowInAnswer, "no row in the answer", 1, 500},
	{jobs.RuleLateAnswer, "a late answer counts", 1, 500},
	{jobs.RuleGiveUp, "never given up", 1, 500},
	{jobs.RuleMissingIsKnown, "a job that nobody has is forgotten", 1, 500},
	{jobs.RuleMissingLoses, "a missing input is a failure like others", 1, 500},
	{jobs.RuleOnlyWanted, "a late content is kept", 1, 500},
	{jobs.RuleEffectIsTold, "the cursor confirms contents", 1, 500},
	{jobs.RuleOnlyEffectsAreTold, "parked versions are told", 1, 500},
	{jobs.RuleEffectAfterRow, "an effect confirms a retry that was not read", 1, 5000},
	{jobs.RuleEffectStillTrue, "an effect is told though a later version is parked", 1, 500},
	{jobs.RuleCopyParksNothing, "a copy by gossip is parked", 1, 500},
	{jobs.RuleUnlinkThenConfirm, "a purge is confirmed before the unlink", 1, 500},
	{jobs.RuleSharedStays, "a purge takes what another job names", 1, 500},
	{jobs.RuleDroppedTogether, "a row is dropped before its parked version", 1, 500},
	{jobs.RuleExpiredNamesNone, "an expired output is still named", 1, 500},
	{jobs.RuleWholeWithContents, "whole with rows only", 1, 500},
	{jobs.RuleParkedSince, "a newer version is parked anew", 1, 500},
	{jobs.RuleResultsWait, "a results cursor passes a parked result", 1, 500},
	{jobs.RuleOlderGetsNone, "an older peer gets jobs of kinds", 1, 500},
	{jobs.RuleOlderIsRefused, "they are left out of an older peer's feed", 1, 500},
	{jobs.RuleCheckFetched, "any bytes are taken", 1, 500},
	{jobs.RuleCheckOffered, "a damaged file is handed out", 1, 500},
	{jobs.RuleRunTravels, "a renewal is no news", 1, 500},
	{jobs.RuleParkedIsNotBoth, "shown as on both by the cursor", 1, 500},
}

// TestKindMutants is TestMutants for the rules of contents.
func TestKindMutants(t *testing.T) {
	for _, r := range kindRules {
		t.Run(r.name, func(t *testing.T) { notices(t, r.name, r.broken, Config{Kinds: true}, r.from, r.runs) })
	}
}

// TestMutants: each rule is needed, and the simulator would notice if it went.
func TestMutants(t *testing.T) {
	for _, r := range rules {
		t.Run(r.name, func(t *testing.T) { notices(t, r.name, r.broken, Config{}, r.from, r.runs) })
	}
}

// notices breaks a rule and fails if no run of so many notices.
func notices(t *testing.T, rule, broken string, c Config, from, runs uint64) {
	jobs.Break = rule
	defer func() { jobs.Break = "" }()
	var next, seen atomic.Uint64
	var first *Violation
	var mu sync.Mutex // guards first
	var all sync.WaitGroup
	next.Store(from - 1)
	most := from + runs - 1
	if s, err := strconv.ParseUint(os.Getenv("WORKMANAGER_SIM_MUTANT_RUNS"), 10, 64); err == nil {
		most = s
	}
	for range runtime.GOMAXPROCS(0) {
		all.Go(func() {
			for seed := next.Add(1); seed <= most && seen.Load() == 0; seed = next.Add(1) {
				c := c
				c.Seed = seed
				out, err := Run(c)
				if err != nil {
					t.Error(err)
					return
				}
				if v := out.Violation; v != nil {
					seen.Add(1)
					mu.Lock()
					if first == nil || v.Seed < first.Seed {
						first = v
					}
					mu.Unlock()
				}
			}
		})
	}
	all.Wait()
	if first == nil {
		t.Fatalf("%s: not noticed in %d runs", broken, most)
	}
	t.Logf("%s: %d of %d runs; %.200s", broken, seen.Load(), min(next.Load(), most), first)
}
