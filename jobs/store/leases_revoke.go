package store

import (
	"context"
	"slices"

	"workmanager/jobs"
)

// RevokeLeases ends the leases that quarantined (distrusted) workers hold on program jobs, and returns their number.
// It commits in batches of dueBatchSize. isQuarantined must not block.
func (s *Leases) RevokeLeases(ctx context.Context, isQuarantined func(worker string) bool) (int, error) {
	var leased []int64
	err := s.eachRow(ctx, allLeasedSQL, func(r scanner) error {
		t, err := scanTask(r)
		if err == nil && isQuarantined(t.Worker) {
			leased = append(leased, t.n)
		}
		return err
	})
	if err != nil {
		return 0, s.readError("list the leases of quarantined workers", err)
	}

	for some := range slices.Chunk(leased, dueBatchSize) {
		err := s.write(ctx, len(some), func(w *writer) error {
			for _, n := range some {
				t, found, err := w.tasks.get(n)
				if err == nil && found && t.Phase == jobs.Leased && isQuarantined(t.Worker) {
					t.Task = t.Revoke(s.LeaseTime())
					err = w.tasks.saveAndReplicate(&t)
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return 0, err
		}
	}

	return len(leased), nil
}
