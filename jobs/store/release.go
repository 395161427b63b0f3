package store

import (
	"context"
	"sync/atomic"

	"workmanager/jobs"
)

// This file remembers what the peer's release supports, and what this store needs of it.

// releaseFlags mirror rows of the table meta.
type releaseFlags struct {
	olderPeer, peerContents, peerSchedules atomic.Bool
	peerTicketTerms, hasSchedules          atomic.Bool
}

const replaceMetaSQL = `INSERT INTO meta (k, v) VALUES (?1, ?2) ON CONFLICT (k) DO UPDATE SET v = ?2`

func (f *releaseFlags) load(ctx context.Context, db *writeConn) error {
	for key, to := range map[string]*atomic.Bool{
		"older_peer": &f.olderPeer, "peer_contents": &f.peerContents, "peer_schedules": &f.peerSchedules, "has_schedules": &f.hasSchedules,
		"peer_ticket_terms": &f.peerTicketTerms,
	} {
		isSet, err := db.flag(ctx, key)
		if err != nil {
			return err
		}
		to.Store(isSet)
	}
	return nil
}

func (s *Replica) saveFlag(ctx context.Context, key string, to *atomic.Bool, value bool) error {
	err := s.write(ctx, 1, func(w *writer) error { return w.db.exec(replaceMetaSQL, key, value) })
	if err == nil {
		to.Store(value)
	}
	return err
}

// PeerIsOlder reports whether the peer's release, as last reported, does not support retries.
func (s *Replica) PeerIsOlder() bool { return s.release.olderPeer.Load() }

// NotePeer stores the value for PeerIsOlder.
func (s *Replica) NotePeer(ctx context.Context, older bool) error {
	return s.saveFlag(ctx, "older_peer", &s.release.olderPeer, older)
}

// PeerKeepsContents reports whether the peer's release, as last reported, supports program jobs.
func (s *Replica) PeerKeepsContents() bool { return s.release.peerContents.Load() }

// NotePeerContents stores the value for PeerKeepsContents.
func (s *Replica) NotePeerContents(ctx context.Context, keeps bool) error {
	return s.saveFlag(ctx, "peer_contents", &s.release.peerContents, keeps)
}

// PeerKeepsSchedules reports whether the peer's release, as last reported, supports what
// jobs.NeedsSchedules describes.
func (s *Replica) PeerKeepsSchedules() bool { return s.release.peerSchedules.Load() }

// NotePeerSchedules stores the value for PeerKeepsSchedules.
func (s *Replica) NotePeerSchedules(ctx context.Context, keeps bool) error {
	return s.saveFlag(ctx, "peer_schedules", &s.release.peerSchedules, keeps)
}

// PeerReadsTicketTerms reports whether the peer's release, as last reported, accepts tickets with terms.
func (s *Replica) PeerReadsTicketTerms() bool { return s.release.peerTicketTerms.Load() }

// NotePeerTicketTerms stores the value for PeerReadsTicketTerms.
func (s *Replica) NotePeerTicketTerms(ctx context.Context, reads bool) error {
	return s.saveFlag(ctx, "peer_ticket_terms", &s.release.peerTicketTerms, reads)
}

// HasSchedules reports whether the store has ever had a job for which jobs.NeedsSchedules is true.
func (s *Replica) HasSchedules() bool { return s.release.hasSchedules.Load() }

// noteSchedules records a new task for HasSchedules.
func (w *taskWriter) noteSchedules(t *taskRow) error {
	if w.addsSchedules || w.release.hasSchedules.Load() || !jobs.NeedsSchedules(t.kind, t.RunAt, t.MaxBackoff) {
		return nil
	}
	w.addsSchedules = true
	return w.db.exec(replaceMetaSQL, "has_schedules", true)
}
