package store

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"unicode/utf8"

	"workmanager/jobs"
)

// No error key separates all causes: 'h5py' and 'psycopg2' are both masked. So a cause also lists its frequent texts.

// A cause lists up to maxErrorTexts texts, each of at least minTextJobs jobs.
const maxErrorTexts, minTextJobs = 3, 10

// ErrorText counts the jobs with exactly one error.
type ErrorText struct {
	Text string
	Jobs int64
}

// errorTextsSQL counts the errors of some tasks. Its arguments are the expression for an error, a JSON array with values
// of the column ref of errorRows, conditions on a task, and the number of tasks to read of each tally.
const errorTextsSQL = `
SELECT %[1]s AS text, count(*) AS jobs, sum(count(*)) OVER () FROM (
  SELECT -value AS n FROM json_each(%[2]s) WHERE value < 0
  UNION ALL SELECT t.n FROM json_each(%[2]s) AS ref CROSS JOIN tasks AS t WHERE ref.value > 0 AND t.n IN (
    SELECT t.n FROM tasks AS t INDEXED BY tasks_listed WHERE t.tally = ref.value%[3]s ORDER BY t.created_at DESC LIMIT %[4]d)
) AS chosen CROSS JOIN tasks AS t ON t.n = chosen.n
GROUP BY text ORDER BY jobs DESC, text LIMIT %[5]d`

// CountTexts sets Texts and Examined in counts, which Errors has returned for the filter f. The causes share maxMatches
// jobs.
func (s *Browser) CountTexts(ctx context.Context, f jobs.Filter, counts []*KindError) error {
	if f.ErrorText != "" {
		return nil
	}

	var masked []*KindError
	sizes := map[*KindError]int{}
	for _, c := range counts {
		mayHideText := strings.ContainsAny(c.ErrorKey, "#{…") || len(c.ErrorKey) >= jobs.MinClippedErrorKey
		if mayHideText && c.Jobs > minTextJobs && len(masked) < maxMatches/minTextJobs {
			masked = append(masked, c)
			sizes[c] = int(c.Jobs)
		}
	}

	jobsEach := jobs.FairShare(maxMatches, sizes)
	for _, c := range masked {
		if err := s.countTextsOf(ctx, f, c, jobsEach); err != nil {
			return s.readError("count jobs by error", err)
		}
	}
	return nil
}

// chooseNewest chooses up to limit jobs of a cause: the newest jobsEach of each of its latest refs. No index orders the
// jobs of many tallies together.
func (e *KindError) chooseNewest(limit int) (refs []int64, jobsEach int) {
	const minTallies = 10 // many old refs must not reduce a recent tally to a few jobs

	sizes := map[int64]int{}
	for _, r := range e.refs {
		sizes[r.Ref] = r.Jobs
	}
	jobsEach = max(jobs.FairShare(limit, sizes), limit/minTallies)

	refs = e.latestRefs(limit)
	for i, ref := range refs {
		limit -= min(sizes[ref], jobsEach)
		if limit < 0 {
			return refs[:i], jobsEach
		}
	}
	return refs, jobsEach
}

// countTextsOf counts the errors of up to limit jobs of a cause.
func (s *Browser) countTextsOf(ctx context.Context, f jobs.Filter, c *KindError, limit int) error {
	refs, jobsEach := c.chooseNewest(limit)
	list, _ := json.Marshal(refs) // numbers never fail

	sel, text := &selection{Filter: f, state: jobs.StateFailed}, taskError
	if f.Waiting != "" {
		text = lastError
	}
	query := fmt.Sprintf(errorTextsSQL, text, sel.arg(string(list)), sel.ofTask(), jobsEach, maxErrorTexts)
	return s.eachRow(ctx, query, func(r scanner) error {
		var e ErrorText
		err := r.Scan(&e.Text, &e.Jobs, &c.Examined)

		isFrequentPart := e.Jobs >= minTextJobs && e.Jobs < c.Jobs
		isValidFilter := utf8.ValidString(e.Text) && len(e.Text) <= jobs.MaxErrBytes
		if isFrequentPart && isValidFilter {
			c.Texts = append(c.Texts, e)
		}
		return err
	}, sel.args...)
}
