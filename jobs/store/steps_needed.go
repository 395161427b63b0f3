package store

import (
	"context"

	"workmanager/jobs"
)

// neededChildrenSQL sums the children among the matches "m" whose families have an open hidden row, as in
// Steps.HasHiddenRows. It ends a query that begins with the definition of m.
const neededChildrenSQL = `
SELECT coalesce(sum(children), 0) FROM (
  SELECT substr(j.id, 1, 8) AS family, count(*) AS children FROM m CROSS JOIN jobs AS j ON j.n = m.n
  WHERE m.keep AND j.rank <> 0 /* not open */ AND NOT j.purged AND substr(j.id, 9, 1) = x'83' /* RoleChild */ GROUP BY 1
) WHERE EXISTS (
  SELECT 1 FROM jobs WHERE id > family AND id < CAST(family || x'83' AS BLOB) AND +rank = 0 /* open */ AND +kind = '` + jobs.StepKind + `'
)`

// CountNeeded counts the ended children that match a filter and a state, and whose parents may run again.
func (s *Steps) CountNeeded(ctx context.Context, f jobs.Filter, state jobs.State) (sum int64, _ error) {
	if s.stepRows() == 0 {
		return 0, nil
	}

	f.Exhaustive = true
	sel := s.browser.newSelection(ctx, f, state)
	for _, from := range s.browser.sources(sel) {
		var n int64
		if err := s.read.QueryRowContext(ctx, "WITH m AS ("+from.sql+")"+neededChildrenSQL, sel.args...).Scan(&n); err != nil {
			return 0, s.readError("count child jobs", err)
		}
		sum += n
	}
	return sum, nil
}
