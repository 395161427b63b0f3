package sync

import (
	"log/slog"

	"workmanager/sync/wire"
)

// pairing decides which node may be the peer. The peer's name is kept in the store.
type pairing struct {
	me        wire.Identity
	isJoining bool // Config.Join has an address
	store     Store
	blobs     Contents // nil if the store keeps no blobs
	log       *slog.Logger
}
