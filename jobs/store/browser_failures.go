package store

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"workmanager/jobs"
)

// KindError counts the jobs of one kind that have the same error.
type KindError struct {
	ErrorKey, Kind  string
	Jobs            int64
	FirstAt, LastAt time.Time // the first and the last failure

	// Example is the whole error of one of the jobs, and Latest has the newest program jobs. SampleErrors sets them.
	Example string
	Latest  []jobs.Task

	refs []int64 // the values of the column ref of errorRows, latest failure first
}

// kindErrorsSQL groups the rows of a subquery by error and kind, and keeps the most frequent errors. The last column is
// the total number of jobs in the subquery. Rows that do not match the filter have the empty error, which ranks last so
// that it never displaces a real error.
const kindErrorsSQL = `
WITH by_kind AS MATERIALIZED (
  SELECT error, kind, sum(jobs) AS jobs, min(first_at) AS first_at, max(last_at) AS last_at,
    json_group_array(ref ORDER BY last_at DESC, ref DESC) FILTER (WHERE ref IS NOT NULL) AS refs, max(example) AS example
  FROM (%s) GROUP BY error, kind),
frequent AS (SELECT error, sum(jobs) AS total FROM by_kind GROUP BY error ORDER BY error = '', total DESC, error LIMIT %d)
SELECT error, kind, jobs, first_at, last_at, refs, example, (SELECT sum(jobs) FROM by_kind)
FROM by_kind JOIN frequent USING (error) ORDER BY total DESC, error, jobs DESC, kind`

// Errors counts the failed jobs that match a filter, or the retrying jobs if the filter has jobs.WaitRetrying. It
// does not support the filter's Name and Search. The result covers up to limit errors, with an entry for each kind that
// has the error. The most frequent error comes first, and within an error the most frequent kind. atLeast reports that
// counting stopped early.
func (s *Browser) Errors(ctx context.Context, f jobs.Filter, limit int) (out []KindError, atLeast bool, err error) {
	sel := s.newSelection(ctx, f, jobs.StateFailed)
	if f.Waiting != "" {
		sel.state = jobs.StateQueued
	}

	query := fmt.Sprintf(kindErrorsSQL, s.errorRows(sel), limit)
	var examined int64
	err = s.eachRow(ctx, query, func(r scanner) error {
		var e KindError
		var first, last int64
		var refs []byte
		err := r.Scan(&e.ErrorKey, &e.Kind, &e.Jobs, &first, &last, &refs, &e.Example, &examined)
		if err != nil || e.ErrorKey == "" {
			return err
		}

		e.FirstAt, e.LastAt = fromMicros(first), fromMicros(last)
		err = json.Unmarshal(refs, &e.refs)
		out = append(out, e)
		return err
	}, sel.args...)

	atLeast = !isTallied(f) && examined >= maxMatches
	return out, atLeast, s.readError("group jobs by error", err)
}

// lastAttemptEnd is the end of the last attempt of task t, in microseconds.
const lastAttemptEnd = "CAST(coalesce((unixepoch(t.info ->> '$.tries[#-1].at', 'subsec') + (t.info ->> '$.tries[#-1].seconds')) * 1e6, t.created_at) AS INTEGER)"

// isTallied reports whether the tallies can count the errors for a filter. Otherwise each job has to be examined.
func isTallied(f jobs.Filter) bool {
	return !f.ByGroupOrWaiting() && f.Since.IsZero() && f.Until.IsZero()
}

// errorRows returns a query with the columns error, kind, jobs, first_at, last_at, ref and example. A row is a tally or
// a task (see isTallied), with its ID or row number in ref, or else a hash job, with its error in example.
func (s *Browser) errorRows(sel *selection) string {
	var rows string
	if isTallied(sel.Filter) {
		rows = "SELECT error, kind, jobs, first_at, last_at, id AS ref, '' AS example FROM " + sel.matchingTallies()
	} else {
		rows = "SELECT error, kind, 1 AS jobs, at AS first_at, at AS last_at, n AS ref, '' AS example FROM (" + sel.taskErrorRows() + ")"
	}
	if sel.Chains() && s.Counts().Failed > 0 {
		rows += " UNION ALL SELECT mask_quoted(err), '" + jobs.ChainKind + "', 1, done_at, done_at, NULL, err FROM " + sel.failedRows() + " WHERE " + sel.ofHashJob()
	}
	return rows
}

// taskErrorRows returns a query for up to maxMatches tasks, with the columns error, kind, at and n.
func (sel *selection) taskErrorRows() string {
	key, at := "(SELECT error FROM tallies WHERE id = t.tally)", "(SELECT done_at FROM jobs WHERE n = t.n)"
	if sel.Waiting != "" {
		key, at = "error_key("+lastErrorAndName+")", lastAttemptEnd
	}
	var where string
	if sel.scansForError() {
		key = "iif(1" + sel.taskErrors() + ", " + key + ", '')"
		where = sel.retryingWithAnyError()
	} else {
		where = sel.tasks()
	}
	return fmt.Sprintf("SELECT %s AS error, t.kind AS kind, %s AS at, t.n AS n FROM tasks AS t INDEXED BY %s WHERE %s LIMIT %d", key, at, sel.index(), where, maxMatches)
}

// errorSamplesSQL reads the tasks that a subquery selects for each element of a JSON array. Their first two columns are
// the element's index and the job's error.
const errorSamplesSQL = `
SELECT element.key, (SELECT coalesce(err, '') FROM jobs WHERE n = t.n), ` + taskColumns + `
FROM json_each(%s) AS element CROSS JOIN tasks AS t WHERE t.n IN (%s)
ORDER BY t.created_at DESC, t.n DESC`

// SampleErrors reads up to size jobs for each of counts, which Errors has returned for the filter f.
func (s *Browser) SampleErrors(ctx context.Context, f jobs.Filter, counts []*KindError, size int) error {
	refs := make([][]int64, len(counts))
	for i, c := range counts {
		refs[i] = c.refs[:min(len(c.refs), size)]
	}
	list, _ := json.Marshal(refs) // numbers never fail

	sel := &selection{Filter: f, state: jobs.StateFailed}
	const eachRef = "SELECT value FROM json_each(element.value)"
	rowNumbers := eachRef
	if isTallied(f) {
		inTallies := "t.tally IN (" + eachRef + ")" + sel.ofTask()
		rowNumbers = fmt.Sprint("SELECT t.n FROM tasks AS t INDEXED BY tasks_listed WHERE ", inTallies, " ORDER BY t.created_at DESC LIMIT ", size)
	}

	query := fmt.Sprintf(errorSamplesSQL, sel.arg(string(list)), rowNumbers)
	err := s.eachRow(ctx, query, func(r scanner) error {
		var i int
		var failure string
		t, err := scanTask(r, &i, &failure)
		if err != nil {
			return err
		}

		if f.Waiting != "" && len(t.Tries) > 0 {
			failure = t.Tries[len(t.Tries)-1].Error
		}
		c := counts[i]
		c.Example = cmp.Or(c.Example, failure)
		c.Latest = append(c.Latest, t.Task)
		return nil
	}, sel.args...)

	return s.readError("sample jobs by error", err)
}
