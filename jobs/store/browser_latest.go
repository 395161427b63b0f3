package store

import (
	"context"

	"workmanager/jobs"
)

// LatestByKind calls visit for the tasks that Latest returns for each of the kinds, newest first. It reads the tallies
// once, whereas a call of Latest for each kind may read all of them each time.
func (s *Browser) LatestByKind(ctx context.Context, f jobs.Filter, state jobs.State, kinds []string, limit int, visit func(kind string, t *jobs.Task)) error {
	sel := &selection{Filter: f, state: state}
	query := latestByKindSQL(sel, kinds, limit)
	err := s.eachRow(ctx, query, func(r scanner) error {
		t, err := scanTask(r)
		if err == nil {
			visit(t.kind, &t.Task)
		}
		return err
	}, sel.args...)
	return s.readError("list jobs", err)
}

func latestByKindSQL(sel *selection, kinds []string, limit int) string {
	return `
SELECT ` + taskColumns + `
FROM (SELECT json_group_array(id) AS ids FROM tallies WHERE ` + sel.tallies() + ` AND +kind` + sel.in(kinds) + ` GROUP BY kind) AS y
CROSS JOIN tasks AS t ON t.n IN (
  SELECT n FROM tasks AS t INDEXED BY tasks_listed WHERE t.tally IN (SELECT value FROM json_each(y.ids))` + sel.ofTask() + `
  ORDER BY created_at DESC LIMIT ` + sel.arg(limit) + `)
ORDER BY t.created_at DESC, t.n`
}
