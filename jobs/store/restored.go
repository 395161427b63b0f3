package store

import (
	"context"
	"fmt"
)

// MarkRestoredLossesSQL makes the next start look for lost small blobs. Every start finds missing blob
// files, but small blobs are otherwise checked only in the background.
const MarkRestoredLossesSQL = `INSERT OR IGNORE INTO meta (k, v) VALUES ('restored_losses', 1)`

// findRestoredLosses handles the small blobs that a restored backup lacks.
func (s *Blobs) findRestoredLosses(ctx context.Context) error {
	marks, err := s.w.int(ctx, "SELECT count(*) FROM meta WHERE k = 'restored_losses'")
	if err != nil || marks == 0 {
		return err
	}
	losses, err := FindLosses(ctx, s.read, LatestSchema())
	if err != nil {
		return err
	}
	for _, l := range losses {
		if !l.IsBlob() || l.Role == RoleAnyBlob {
			continue
		}
		var n int64 // 0 if an earlier loss has parked the job
		if err := s.lookup(ctx, "SELECT coalesce(max(n), 0) FROM jobs WHERE id = ?", l.Job[:]).Scan(&n); err != nil {
			return fmt.Errorf("look up job %s: %w", l.Job, err)
		}
		if err := s.handleLostBlob(ctx, l.Blob, n, l.Reason == ReasonDamaged); err != nil {
			return err
		}
	}
	return s.write(ctx, 1, func(w *writer) error {
		return w.once.exec("DELETE FROM meta WHERE k = 'restored_losses'")
	})
}
