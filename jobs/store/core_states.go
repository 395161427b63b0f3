package store

// This file names the numbered states for SQL. A parameter cannot stand for them: SQLite picks a partial
// index when it prepares a query, by comparing the query's conditions with the index's conditions.
//
// Where a constant would cut a query into pieces, the query has the number and its name in a comment, as
// in "rank = 0 /* open */" or "rank > 0 /* not open */". TestStates_areNamedInSQL checks both forms.

// The values of jobs.Rank, in the columns jobs.rank and tallies.rank.
const (
	rankOpen      = "0 /* open */"
	rankFailed    = "1 /* failed */"
	rankCancelled = "2 /* cancelled */"
	rankCompleted = "3 /* completed */"

	allRanks = "(" + rankOpen + ", " + rankFailed + ", " + rankCancelled + ", " + rankCompleted + ")"

	// rankRegrouping is not a jobs.Rank. A tally has it only while regroupSQL replaces that tally.
	rankRegrouping = "-1 /* regrouping */"
)

// The values of jobs.Phase, in the column tasks.phase.
const (
	phaseReady     = "0 /* ready */"
	phaseLeased    = "1 /* leased */"
	phasePaused    = "2 /* paused */"
	phaseOver      = "3 /* over */"
	phaseScheduled = "4 /* scheduled */"
	phaseHeld      = "5 /* held */"
)

// These conditions let a query use the partial index that is named beside them, so a query includes them even
// where they are redundant. They have no table alias. See also inOpenIndex and isPullable.
const (
	inEndedIndex = "rank IN (" + rankFailed + ", " + rankCancelled + ")" // jobs_ended

	inReadyPhase      = "phase = " + phaseReady                 // tasks_ready
	inOwnedReadyIndex = inReadyPhase + " AND owner IS NOT NULL" // tasks_ready_owner; in a join, use readyOfAny
	inHeldPhase       = "phase = " + phaseHeld                  // tasks_held

	inDueIndex       = "due IS NOT NULL" // tasks_due, which the following conditions use too
	inLeasedPhase    = "phase = " + phaseLeased + " AND " + inDueIndex
	inPausedPhase    = "phase = " + phasePaused + " AND " + inDueIndex
	inScheduledPhase = "phase = " + phaseScheduled + " AND " + inDueIndex
	inTimedPhase     = "phase IN (" + phaseLeased + ", " + phasePaused + ") AND " + inDueIndex
)
