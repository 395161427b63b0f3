package store

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"workmanager/jobs"
	"workmanager/jobs/lazyregexp"
	"workmanager/jobs/store/internal/datadir"
	"workmanager/jobs/store/internal/sqlrows"
)

// A tally is a row that counts similar jobs. A tally of failed program jobs stores their jobs.ErrorKey, or otherErrors.
// A filter can also match what a key omits: Error matches the error itself and its literal key, and ErrorKeys match the
// keys of earlier releases. So each job is examined if its tally's key may omit something. Tallies are not replicated,
// so the nodes of a pair need not agree on the keys.

func init() {
	datadir.RegisterFunction("error_key", 2, func(args []string) string { return jobs.ErrorKey(args[0], args[1]) })
	datadir.RegisterFunction("literal_error_key", 2, func(args []string) string { return jobs.LiteralErrorKey(args[0], args[1]) })
	datadir.RegisterFunction("mask_quoted", 1, func(args []string) string { return jobs.MaskQuoted(args[0]) })
	datadir.RegisterFunction("clip_key", 1, func(args []string) string { return clipKey(args[0]) })
	datadir.RegisterFunction("id_remnant", 1, func(args []string) string { return idRemnant.FindString(args[0]) })
}

// idRemnant matches what the keys of earlier releases kept of an ID, in which they masked only long numbers, as in
// "550e#-e29b-41d4-a716-#". It also matches some other text.
var idRemnant = lazyregexp.New(`(?i)[0-9a-f]{16}|[0-9a-f]#|#[0-9a-f]|[0-9a-f#]+(-[0-9a-f#]+){4}`)

// maxClippedKey is the length in bytes to which earlier releases truncated every key.
const maxClippedKey = jobs.MinClippedErrorKey + utf8.UTFMax - 1

// clipKey returns a jobs.ErrorKey as the previous release had it.
func clipKey(key string) string {
	return strings.ToValidUTF8(key[:min(len(key), maxClippedKey)], "")
}

const (
	// taskError is the error of the failed task t. lastError is the error of the last attempt of the open task t.
	taskError = "(SELECT CAST(err AS BLOB) FROM jobs WHERE n = t.n)"
	lastError = "CAST(coalesce(t.info ->> '$.tries[#-1].error', '') AS BLOB)"

	// errorAndName and lastErrorAndName are argument lists of the SQL functions error_key and literal_error_key. The
	// arguments are passed as SQL BLOBs to preserve NUL bytes.
	errorAndName     = taskError + ", CAST(t.name AS BLOB)"
	lastErrorAndName = lastError + ", CAST(t.name AS BLOB)"

	// isOtherSQL is the condition that a tally counts jobs with various keys.
	isOtherSQL = "error = '" + otherErrors + "'"
)

// isClippedSQL is the condition that the key of a tally is so long that it may have been truncated.
var isClippedSQL = fmt.Sprint("octet_length(error) >= ", jobs.MinClippedErrorKey)

// mayHideValueSQL is the condition that the key of a tally may differ from the earlier keys of its jobs.
var mayHideValueSQL = "instr(error, '…') OR " + isClippedSQL + " OR " + isOtherSQL

// mayHideTextSQL is the condition that the key of a tally may differ from the errors of its jobs.
var mayHideTextSQL = "instr(error, '#') OR instr(error, '{}') OR " + mayHideValueSQL

// mayHaveLossSQL is the condition that a tally may have jobs with jobs.LossHint. Their errors are short and quote
// nothing, so only a job's name can mask the hint. The search skips other errors whose keys omit the hint.
const mayHaveLossSQL = "error LIKE '%" + jobs.LossHint + "%' OR error GLOB '*{}*' OR " + isOtherSQL

// hasEarlierKeys reports whether one of the filter's ErrorKeys may be a truncated or a literal key.
func (sel *selection) hasEarlierKeys() bool {
	return slices.ContainsFunc(sel.ErrorKeys, func(key string) bool {
		mayBeClipped := len(key) >= jobs.MinClippedErrorKey && len(key) <= maxClippedKey
		return mayBeClipped || jobs.MaskQuoted(key) != key
	})
}

// splitsTallies reports whether the filter may select only some jobs of a tally by their error.
func (sel *selection) splitsTallies() bool { return sel.Error != "" || sel.hasEarlierKeys() }

// containsError returns the condition that one of some SQL expressions contains the filter's Error, if it has one.
func (sel *selection) containsError(texts ...string) string {
	if sel.Error == "" {
		return "1"
	}
	part := sel.arg(sel.Error)
	var conditions []string
	for _, text := range texts {
		conditions = append(conditions, "instr(lower("+text+"), lower("+part+"))")
	}
	return "(" + strings.Join(conditions, " OR ") + ")"
}

// taskContainsError is like containsError, but also searches a task's literal key, for a text such as "boom 'a' #".
func (sel *selection) taskContainsError(literalKey string, texts ...string) string {
	if strings.ContainsAny(sel.Error, "#{}") { // the literal key is slow, and adds only these masks to the error
		texts = append(texts, literalKey)
	}
	return sel.containsError(texts...)
}

// isErrorKey returns the condition that the SQL expression key is among the filter's ErrorKeys, if it has any.
// earlier has expressions for the keys of earlier releases, which match too.
func (sel *selection) isErrorKey(key string, earlier ...string) string {
	if len(sel.ErrorKeys) == 0 {
		return "1"
	}
	isWanted := sel.in(sel.ErrorKeys)
	conditions := []string{key + isWanted}
	if sel.hasEarlierKeys() {
		for _, other := range earlier {
			conditions = append(conditions, other+isWanted)
		}
	}
	return "(" + strings.Join(conditions, " OR ") + ")"
}

// hashJobErrors returns the conditions on the error of hash job j.
func (sel *selection) hashJobErrors() string {
	if !sel.ByError() {
		return ""
	}
	const key = "mask_quoted(j.err)"
	return " AND " + sel.containsError("j.err", key) + " AND " + sel.isErrorKey(key, "j.err")
}

// tallyErrors returns the condition that a tally may have jobs with a matching error.
func (sel *selection) tallyErrors() (where string) {
	if sel.Waiting == jobs.WaitRetrying { // the tallies of open jobs have no error
		return ""
	}
	if sel.Error == jobs.LossHint {
		where = " AND (" + mayHaveLossSQL + ")"
	} else if sel.Error != "" {
		where = " AND (" + sel.containsError("error") + " OR " + mayHideTextSQL + ")"
	}
	switch {
	case sel.hasEarlierKeys():
		where += " AND (" + sel.isErrorKey("error") + " OR " + mayHideValueSQL + ")"
	case len(sel.ErrorKeys) > 0:
		where += " AND " + sel.isErrorKey("error")
	}
	return where
}

// taskErrors returns the condition on task t that is needed in addition to tallyErrors.
func (sel *selection) taskErrors() string {
	if sel.Waiting == jobs.WaitRetrying && sel.ByError() {
		const key = "error_key(" + lastErrorAndName + ")"
		const literalKey = "literal_error_key(" + lastErrorAndName + ")"
		return " AND " + sel.taskContainsError(literalKey, lastError, key) +
			" AND " + sel.isErrorKey(key, "clip_key("+key+")", literalKey)
	}
	if !sel.splitsTallies() {
		return ""
	}
	const key = "iif(" + isOtherSQL + ", error_key(" + errorAndName + "), error)"
	const literalKey = "literal_error_key(" + errorAndName + ")"
	searchedKey := key
	if !strings.ContainsAny(sel.Error, "#{}"+jobs.QuotedMask) { // error_key is slow, and adds only masks to the error
		searchedKey = "iif(" + isOtherSQL + ", '', error)"
	}
	return " AND EXISTS (SELECT 1 FROM tallies WHERE id = t.tally AND " + sel.taskContainsError(literalKey, searchedKey, taskError) +
		" AND " + sel.isErrorKey("error", "clip_key("+key+")", literalKey) + ")"
}

// matchingTallies returns a subquery for the tallies that have matching jobs, with the number of such
// jobs. The filter's Name, Search, Since and Until are ignored.
func (sel *selection) matchingTallies() string {
	if !sel.splitsTallies() {
		return "(SELECT * FROM tallies WHERE " + sel.tallies() + ")"
	}
	allMatch := "NOT " + isOtherSQL + " AND " + sel.containsError("error") + " AND " + sel.isErrorKey("error", "clip_key(error)")
	count := "iif(" + allMatch + ", jobs, (SELECT count(*) FROM tasks AS t INDEXED BY tasks_listed WHERE t.tally = y.id" + sel.taskErrors() + "))"
	// OFFSET keeps SQLite from flattening the subquery, which would count again for each use of jobs.
	return "(SELECT * FROM (SELECT id, owner, run, kind, rank, error, " + count + " AS jobs, bytes, began_at, first_at, last_at FROM tallies AS y WHERE " +
		sel.tallies() + " LIMIT -1 OFFSET 0) WHERE jobs > 0)"
}

// staleTalliesSQL finds the runs with a tally that an earlier release has stored under a literal or truncated key,
// or under a key with an ID.
var staleTalliesSQL = `
SELECT DISTINCT owner, run, label, kind FROM tallies AS y
WHERE rank = 1 /* failed */ AND (mask_quoted(error) != error OR ` + isClippedSQL + ` OR id_remnant(error) != '')
  AND error != (SELECT error_key(` + errorAndName + `) FROM tasks AS t INDEXED BY tasks_listed WHERE t.tally = y.id LIMIT 1)`

// regroupSQL replaces the tallies of a run's failed jobs. The old tallies have rankRegrouping meanwhile.
var regroupSQL = func() []string {
	const (
		ofRun   = "owner = ?1 AND run = ?2 AND label = ?3 AND kind = ?4"
		insert  = "INSERT OR IGNORE INTO tallies (owner, run, label, kind, rank, error, began_at, first_at, last_at) SELECT ?1, ?2, ?3, ?4, 1 /* failed */, "
		key     = "error_key(" + errorAndName + ")"
		isOld   = "t.tally IN (SELECT id FROM tallies WHERE " + ofRun + " AND rank = " + rankRegrouping + ")"
		idOf    = "SELECT id FROM tallies WHERE " + ofRun + " AND rank = 1 /* failed */ AND error = "
		other   = "'" + otherErrors + "'"
		members = " FROM tasks AS t CROSS JOIN jobs AS j ON j.n = t.n WHERE t.tally = tallies.id"
	)
	return []string{
		"UPDATE tallies SET rank = " + rankRegrouping + " WHERE " + ofRun + " AND rank = " + rankFailed,
		// Only maxErrors keys get a tally of their own. Prefer the keys of jobs that were not counted under "other
		// errors", so that filters on their literal keys still match.
		fmt.Sprint(insert, key, " AS k, 0, 0, 0 FROM tasks AS t WHERE ", isOld, " GROUP BY k ORDER BY min((SELECT error FROM tallies WHERE id = t.tally) = ", other, "), count(*) DESC LIMIT ", maxErrors),
		insert + other + ", 0, 0, 0",
		"UPDATE tasks AS t SET tally = coalesce((" + idOf + key + "), (" + idOf + other + ")) WHERE " + isOld,
		"DELETE FROM tallies WHERE " + ofRun + " AND rank IN (-1 /* regrouping */, 1 /* failed */) AND NOT EXISTS (SELECT 1" + members + ")",
		"UPDATE tallies SET (jobs, began_at, first_at, last_at) = (SELECT count(*), min(j.created_at), min(max(j.created_at, j.done_at)), max(max(j.created_at, j.done_at))" +
			members + ") WHERE " + ofRun + " AND rank = " + rankFailed,
	}
}()

// regroupFailures moves the failed jobs that an earlier release has counted to the tallies of their
// current keys. The schema is unchanged, so that release can still open the database.
func (w *writer) regroupFailures(ctx context.Context) error {
	var stale [][]any
	err := sqlrows.Each(ctx, w.db.conn.QueryContext, staleTalliesSQL, func(r scanner) error {
		var k tallyKey
		err := r.Scan(&k.owner, &k.run, &k.label, &k.kind)
		stale = append(stale, []any{k.owner, k.run, k.label, k.kind})
		return err
	})
	if err == nil && len(stale) > 0 {
		err = w.runMigrationStep(ctx, "regroup the failed jobs", func(ctx context.Context) error { return regroup(ctx, w.db.conn, stale) })
	}
	if err != nil && isDiskFull(err) { // the old tallies remain valid
		w.s.opt.Log.Warn("the disk is full; older failures are regrouped at the next start", "err", err)
		return nil
	}
	return wrap("regroup failed jobs", err)
}

// regroup runs regroupSQL for each of runs (an owner, run, label and kind), in one transaction.
func regroup(ctx context.Context, conn *sql.Conn, runs [][]any) error {
	tx, err := conn.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // does nothing after the commit
	for _, run := range runs {
		for _, query := range regroupSQL {
			if _, err := tx.ExecContext(ctx, query, run...); err != nil {
				return err
			}
		}
	}
	return tx.Commit()
}
