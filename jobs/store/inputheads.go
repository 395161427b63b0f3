package store

import (
	"context"
	"slices"

	"workmanager/jobs"
	"workmanager/jobs/store/internal/sqlrows"
)

var inputHeadsSQL = `
SELECT j.id, substr(t.small_input, 1, ?) FROM jobs AS j JOIN tasks AS t ON t.n = j.n
WHERE t.small_input IS NOT NULL AND j.id IN (` + repeat(tasksPerQuery, "?") + `)`

// InputHeads returns the first limit bytes of the inputs that are stored in their jobs' rows.
func (s *Browser) InputHeads(ctx context.Context, ids []jobs.ID, limit int) (map[jobs.ID][]byte, error) {
	heads := map[jobs.ID][]byte{}
	for some := range slices.Chunk(ids, tasksPerQuery) {
		args := make([]any, 1+tasksPerQuery) // NULL matches no job
		args[0] = limit
		for i := range some {
			args[1+i] = some[i][:]
		}
		err := sqlrows.Each(ctx, s.shortQuery, inputHeadsSQL, func(r scanner) error {
			var id, head []byte
			if err := r.Scan(&id, &head); err != nil {
				return err
			}
			heads[jobs.ID(id)] = head
			return nil
		}, args...)
		if err != nil {
			return nil, s.readError("read the start of inputs", err)
		}
	}
	return heads, nil
}
