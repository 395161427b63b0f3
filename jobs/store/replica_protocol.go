package store

import (
	"context"
	"sync/atomic"

	"workmanager/jobs"
)

// This file records the protocol version that the peer supports, and the version that the stored jobs require.

// protocolVersions is an in-memory copy of the rows of the SQL table "meta" that concern protocol versions.
type protocolVersions struct {
	olderPeer      atomic.Bool // see Replica.PeerIsOlder
	peerProtocol   atomic.Int64
	neededProtocol atomic.Int64

	// The values of neededProtocol at the last commit and in the open transaction. Only the writer uses them.
	committed, pending int64
}

const replaceMetaSQL = `INSERT INTO meta (k, v) VALUES (?1, ?2) ON CONFLICT (k) DO UPDATE SET v = ?2`

// Up to schema 8, each protocol version had its own flags in the SQL table "meta".
const protocolsSQL = `SELECT
	coalesce((SELECT v FROM meta WHERE k = 'peer_protocol'),
		(SELECT 3 /* schedules */ FROM meta WHERE k = 'peer_schedules' AND v),
		(SELECT 2 /* programs */ FROM meta WHERE k = 'peer_contents' AND v), 0),
	coalesce((SELECT v FROM meta WHERE k = 'needed_protocol'),
		(SELECT 3 /* schedules */ FROM meta WHERE k = 'has_schedules' AND v), 0)`

func (r *protocolVersions) load(ctx context.Context, db *writeConn) error {
	var peer int64
	if err := db.row(protocolsSQL).Scan(&peer, &r.committed); err != nil {
		return wrap("read the protocol versions", err)
	}
	r.peerProtocol.Store(peer)
	r.rollback()
	isOlder, err := db.flag(ctx, "older_peer")
	r.olderPeer.Store(isOlder)
	return err
}

// raiseNeededProtocol raises the value of NeededProtocol if the stored task t requires a later protocol version.
func (r *protocolVersions) raiseNeededProtocol(db *writeConn, t *taskRow) error {
	needed := int64(jobs.NeededProtocol(t.kind, t.RunAt, t.MaxBackoff, t.Group))
	if needed <= max(r.pending, jobs.ProtoPrograms) {
		return nil
	}
	r.pending = needed
	return db.exec(replaceMetaSQL, "needed_protocol", needed)
}

// prepare publishes the needed protocol version. It runs before the commit, so that a peer with an earlier release
// never reads a row that it does not support.
func (r *protocolVersions) prepare() { r.neededProtocol.Store(r.pending) }

func (r *protocolVersions) commit() { r.committed = r.pending }

func (r *protocolVersions) rollback() {
	r.pending = r.committed
	r.neededProtocol.Store(r.committed)
}

// NeededProtocol returns the highest jobs.NeededProtocol of the jobs that the store has ever had, or 0 if
// that is at most jobs.ProtoPrograms; see HasProgramJobs.
func (s *Replica) NeededProtocol() int { return int(s.release.neededProtocol.Load()) }

// PeerProtocol returns the highest protocol version of the peer as last reported, or 0.
func (s *Replica) PeerProtocol() int { return int(s.release.peerProtocol.Load()) }

// NotePeerProtocol stores the value for PeerProtocol.
func (s *Replica) NotePeerProtocol(ctx context.Context, version int) error {
	err := s.saveMeta(ctx, "peer_protocol", version)
	if err == nil {
		s.release.peerProtocol.Store(int64(version))
	}
	return err
}

func (s *Replica) saveMeta(ctx context.Context, key string, value any) error {
	return s.write(ctx, 1, func(w *writer) error { return w.db.exec(replaceMetaSQL, key, value) })
}
