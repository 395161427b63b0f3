package store

import (
	"context"
	"encoding/json"

	"workmanager/jobs"
)

// This file has the queries that split the backlog by owner. None reads a number of rows that grows with the queue.

// OwnerCount counts an owner's stored jobs of one kind.
type OwnerCount struct{ Open, Ended int64 }

const countsByOwnerSQL = `
SELECT kind, owner, sum(iif(rank = 0 /* open */, jobs, 0)), sum(iif(rank > 0 /* not open */, jobs, 0)) FROM tallies
WHERE rank IN ` + allRanks + ` AND kind IN (SELECT value FROM json_each(?)) GROUP BY kind, owner`

// CountsByOwner counts the jobs of some kinds, by kind and then by owner.
func (s *TaskTable) CountsByOwner(ctx context.Context, kinds []string) (map[string]map[string]OwnerCount, error) {
	if len(kinds) == 0 {
		return nil, nil
	}
	list, err := json.Marshal(kinds)
	if err != nil {
		return nil, err
	}
	counts := map[string]map[string]OwnerCount{}
	err = s.eachRow(ctx, countsByOwnerSQL, func(r scanner) error {
		var kind, owner string
		var c OwnerCount
		err := r.Scan(&kind, &owner, &c.Open, &c.Ended)
		if counts[kind] == nil {
			counts[kind] = map[string]OwnerCount{}
		}
		counts[kind][owner] = c
		return err
	}, string(list))
	return counts, s.readError("count program jobs by owner", err)
}

// AnyReady returns a ready job of the kind that some worker could run, or nil.
func (s *TaskTable) AnyReady(ctx context.Context, kind string) (*ReadyJob, error) {
	return s.NewSearch(1).Take(ctx, &jobs.LeaseQuery{Kind: kind}, nil, func(*ReadyJob) bool { return false })
}
