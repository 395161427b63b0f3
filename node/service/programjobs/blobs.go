package programjobs

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"workmanager/jobs/store"
	"workmanager/node/service/commit"
	peersync "workmanager/sync"
)

// Blobs receives, opens and expires the inputs, attached files and outputs of program jobs. It fetches a
// blob that only the peer has. It is safe for concurrent use.
type Blobs struct {
	blobs    *store.Blobs
	leases   *store.Leases
	replica  *store.Replica
	commit   *commit.Committer
	pair     *peersync.Engine
	maxBytes int64
	now      func() time.Time
	log      *slog.Logger
}

func newBlobs(cfg *Config) *Blobs {
	return &Blobs{
		blobs:    cfg.Store.Blobs,
		leases:   cfg.Store.Leases,
		replica:  cfg.Store.Replica,
		commit:   cfg.Commit,
		pair:     cfg.Commit.Pair,
		maxBytes: cfg.Max,
		now:      cfg.Now,
		log:      cfg.Log,
	}
}

// expire deletes old blobs. The old inputs of failed jobs are the first to yield to a shortage, also while the peer is down.
func (b *Blobs) expire(ctx context.Context) error {
	return errors.Join(b.leases.YieldInputs(ctx), b.expireByAge(ctx))
}

// expireByAge deletes the blobs that have expired by this node's clock and, in a pair, also by the peer's.
// If space is short, old outputs then yield under the same conditions as old rows.
func (b *Blobs) expireByAge(ctx context.Context) error {
	now := b.now().Round(0) // only the wall clocks are compared
	if b.pair.Paired() {
		theirs, ok := b.pair.PeerClock()
		if !ok {
			return nil
		}
		b.leases.SetPeerClock(theirs)
		if theirs.Before(now) {
			now = theirs
		}
	}
	if err := b.leases.ExpireBlobs(ctx, now); err != nil {
		return err
	}
	minimum, obstacle := b.pair.MinRetention()
	if obstacle != "" {
		return nil
	}
	return b.leases.YieldOutputs(ctx, now, minimum)
}
