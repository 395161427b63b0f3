package node

import (
	"context"
	"time"

	"workmanager/jobs/store"
)

// BareInsert measures how many rows per second SQLite alone inserts on this disk, durably, in
// transactions of batch rows. The database is created in dir.
func BareInsert(ctx context.Context, dir string, batch int, lasting time.Duration) (float64, error) {
	return store.BareInsert(ctx, dir, batch, lasting)
}
