//go:build mutants

package sim

import (
	"os"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"workmanager/jobs/mutant"
)

// Under scripts/mutants the rule named in the environment is switched off in
// every test, to see what it does. Use -count=1: the test cache does not see this
// variable.
func init() { mutant.Break = os.Getenv("WORKMANAGER_BREAK") }

type mutation struct {
	name, broken string
	from, runs   uint64
}

// rules are the rules that are switched off one at a time, with the seed to
// begin with and the runs that the simulator may take to notice. Where from is
// not 1 it is the first seed of a long search that noticed.
var rules = []mutation{
	{mutant.RuleOpenBelowFloor, "refuse open rows below the floor", 2999, 5000},
	{mutant.RuleReset, "truncate to the common boot instead of reset", 1, 2000},
	{mutant.RuleEcho, "do not send back a join that differs", 1, 2000},
	{mutant.RuleWaitFollowsRow, "a wait does not follow its row", 1, 5000},
	{mutant.RuleBootChain, "a bare cursor, without the boot chain", 1, 500},
	{mutant.RuleViaBoot, "leave out what came from the node, not from its boot", 1, 500},
	{mutant.RuleFloor, "drop by age", 1, 500},
	{mutant.RuleFloorAgreed, "drop by age and refuse unknown old rows", 1, 500},
	{mutant.RuleBothStretches, "two cursors, confirmed by the first alone", 1, 5000},
	{mutant.RuleRefillRestarts, "the second cursor is kept over a reset", 3898, 5000},
	{mutant.RuleRowsBeforeCursor, "the cursor moves before its rows", 1, 5000},
	{mutant.RuleConfirmedWhenAsked, "confirmed when sent", 1, 500},
	{mutant.RuleTimeoutIsLocal, "a timeout is an error", 1, 2000},
	{mutant.RuleCoveredRow, "both because the row exists", 1, 2000},
	{mutant.RuleCopyMovesNothing, "a copy moves the cursor", 1, 2000},
	{mutant.RuleCopyConfirmsNothing, "a copy confirms", 1, 2000},
	{mutant.RuleCopyAboveFloor, "a copy is taken below the floor", 351, 5000},
	{mutant.RuleResultsCovered, "results covered by the feed's place", 1, 5000},
	{mutant.RulePurgeWins, "a purge is a state like the others", 493, 5000},
	{mutant.RuleLateChunk, "a late chunk moves the cursor", 1, 500},
	{mutant.RuleLaterBirth, "a merge forgets the later birth", 326, 20000},
	{mutant.RuleRetryWins, "a failure overrides a later retry", 1, 500},
	{mutant.RuleObsoleteFails, "an open row of an old backup is accepted as open", 289, 5000},
	{mutant.RuleAskBeforeDenying, "after catching up, a job is reported as not found without asking the peer", 1, 500},
	{mutant.RulePeerPlaceKept, "a cursor forgets the position at the other node", 1, 500},
	{mutant.RulePulledWhenWritten, "results are marked before the response is written", 1, 500},
	{mutant.RuleKeyAtBoth, "a key's results are not recorded at the peer", 1, 500},
}

// blobRules is like rules for the replication of blobs.
var blobRules = []mutation{
	{mutant.RuleHoldThenLook, "a blob is referenced without a hold", 1, 500},
	{mutant.RuleRowThenUnlink, "a file is deleted before the commit", 1, 500},
	{mutant.RuleUnlinkAtEnd, "an unreferenced file is kept", 1, 500},
	{mutant.RuleParkedFreesNone, "a parked completion frees the input", 1, 500},
	{mutant.RuleCompareAtStart, "rows and files are not compared", 1, 500},
	{mutant.RuleReadAnew, "the feed is not reread for a row without its file", 1, 500},
	{mutant.RuleContentFirst, "in effect before its blobs", 1, 500},
	{mutant.RuleParkedIsDurable, "parked in memory only", 1, 500},
	{mutant.RuleLateParksNothing, "a late chunk replaces the parked version", 1, 500},
	{mutant.RuleLastOneCounts, "parked versions are merged", 148, 2000},
	{mutant.RuleLookAgain, "rechecked only after a fetch", 1, 500},
	{mutant.RuleRowInAnswer, "no row in the response", 1, 500},
	{mutant.RuleLateAnswer, "a late response counts", 1, 500},
	{mutant.RuleGiveUp, "never given up", 1, 500},
	{mutant.RuleMissingIsKnown, "a job whose blob neither node has is forgotten", 1, 500},
	{mutant.RuleMissingLoses, "a missing input is a failure like others", 1, 500},
	{mutant.RuleOnlyWanted, "a late blob is kept", 1, 500},
	{mutant.RuleEffectIsTold, "the cursor confirms blobs", 1, 500},
	{mutant.RuleOnlyEffectsAreTold, "parked versions are reported as effects", 1, 500},
	{mutant.RuleEffectAfterRow, "an effect confirms a retry that was not read", 263, 5000},
	{mutant.RuleEffectStillTrue, "an effect is reported though a later version is parked", 1, 500},
	{mutant.RuleCopyParksNothing, "a copy by gossip is parked", 1, 500},
	{mutant.RuleUnlinkThenConfirm, "a purge is confirmed before the unlink", 1, 500},
	{mutant.RuleSharedStays, "a purge deletes a shared blob", 1, 500},
	{mutant.RuleDroppedTogether, "a row is dropped before its parked version", 1, 500},
	{mutant.RuleExpiredNamesNone, "an expired output is still referenced", 1, 500},
	{mutant.RuleWholeWithContents, "whole with rows only", 1, 500},
	{mutant.RuleParkedSince, "a newer version loses the parked position", 1, 500},
	{mutant.RuleResultsWait, "a results cursor passes a parked result", 1, 500},
	{mutant.RuleCheckFetched, "fetched bytes are not verified", 1, 500},
	{mutant.RuleCheckOffered, "a damaged file is served", 1, 500},
	{mutant.RuleRunTravels, "a renewal is not replicated", 1, 500},
	{mutant.RuleParkedIsNotBoth, "shown as on both by the cursor", 1, 500},
}

// TestBlobMutants is TestMutants for blobRules.
func TestBlobMutants(t *testing.T) {
	for _, r := range blobRules {
		t.Run(r.name, func(t *testing.T) { checkMutantCaught(t, r.name, r.broken, Config{Kinds: true}, r.from, r.runs) })
	}
}

// TestLimitMutants is TestMutants for the limits of kinds.
func TestLimitMutants(t *testing.T) {
	for _, rule := range []string{mutant.RulePermitHoldsSlot, mutant.RulePermitHoldsStart, mutant.RulePermitAtPeer, mutant.RuleStartsSurvive} {
		t.Run(rule, func(t *testing.T) { checkMutantCaught(t, rule, "a limit is exceeded", Config{Kinds: true}, 1, 500) })
	}
}

// TestMutants: each rule is needed, and the simulator would notice if it went.
func TestMutants(t *testing.T) {
	for _, r := range rules {
		t.Run(r.name, func(t *testing.T) { checkMutantCaught(t, r.name, r.broken, Config{}, r.from, r.runs) })
	}
}

// checkMutantCaught breaks a rule and fails unless one of the seeds finds a violation, and passes with the
// rule intact. The other tests run fewer seeds, so this is also where the same bug in the real code would fail.
func checkMutantCaught(t *testing.T, rule, broken string, c Config, from, runs uint64) {
	mutant.Break = rule
	defer func() { mutant.Break = "" }()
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
	mutant.Break = ""
	run(t, c, first.Seed, 1)
	if t.Failed() {
		t.Fatalf("%s: seed %d also fails without the mutant", broken, first.Seed)
	}
	t.Logf("%s: %d of %d runs; %.200s", broken, seen.Load(), min(next.Load(), most), first)
}
