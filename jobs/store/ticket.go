package store

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"workmanager/jobs"
)

// A ticket is the token of a lease: the job ID, the attempt number and an HMAC of both. A ticket
// cannot be guessed, and proves that a late output comes from a worker that once held the job. Tickets
// survive a restart. The nodes of a pair exchange keys, so either node accepts a ticket.

const (
	ticketSum      = 12 // bytes of the signature
	ticketKeyBytes = 32
	// maxTicketKeys bounds the trusted keys: both nodes' current keys and the keys of replaced disks.
	maxTicketKeys = 16
)

// loadTicketKeys reads the signing key, which the first boot created, and the other trusted keys.
func (s *Leases) loadTicketKeys(ctx context.Context) error {
	var all []byte
	if err := s.w.conn.QueryRowContext(ctx, "SELECT v FROM meta WHERE k = 'ticket_key'").Scan(&all); err != nil {
		return err
	}
	keys := slices.Collect(slices.Chunk(all, ticketKeyBytes))
	s.ticketKeys.Store(&keys)
	return nil
}

// TicketKeys returns the trusted keys: this node's signing key, then the others, newest first.
func (s *Leases) TicketKeys() [][]byte { return *s.ticketKeys.Load() }

// TrustTicketKeys adds the keys that the peer trusts.
func (s *Leases) TrustTicketKeys(ctx context.Context, theirs [][]byte) error {
	have := s.TicketKeys()
	var keys [][]byte
	for _, key := range slices.Concat(have[:1], theirs[:min(len(theirs), 1)], have, theirs) {
		if len(key) == ticketKeyBytes && len(keys) < maxTicketKeys && !slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) }) {
			keys = append(keys, key)
		}
	}
	if slices.EqualFunc(keys, have, bytes.Equal) {
		return nil
	}
	s.ticketKeys.Store(&keys) // even if the write fails on a full disk
	return s.write(ctx, 1, func(w *writer) error {
		return w.once.exec(replaceMetaSQL, "ticket_key", bytes.Join(s.TicketKeys(), nil))
	})
}

func (s *Leases) ticket(id jobs.ID, attempt int) string {
	return signTicket(s.TicketKeys()[0], id, attempt)
}

func signTicket(key []byte, id jobs.ID, attempt int) string {
	b := binary.BigEndian.AppendUint32(id[:len(id):len(id)], uint32(attempt))
	h := hmac.New(sha256.New, key)
	h.Write(b)
	return base64.RawURLEncoding.EncodeToString(h.Sum(b)[:len(b)+ticketSum])
}

// ParseTicket verifies a ticket and returns the job ID and attempt number.
func (s *Leases) ParseTicket(ticket string) (jobs.ID, int, error) {
	b, err := base64.RawURLEncoding.Strict().DecodeString(ticket)
	if err != nil || len(b) != 16+4+ticketSum || strings.ContainsAny(ticket, "\r\n") {
		return jobs.ID{}, 0, errNoLease()
	}
	id, attempt := jobs.ID(b[:16]), int(binary.BigEndian.Uint32(b[16:]))
	if !slices.ContainsFunc(s.TicketKeys(), func(key []byte) bool { return hmac.Equal([]byte(signTicket(key, id, attempt)), []byte(ticket)) }) {
		return jobs.ID{}, 0, errNoLease()
	}
	return id, attempt, nil
}

// TicketJob verifies a ticket and returns the job ID.
func (s *Leases) TicketJob(ticket string) (jobs.ID, error) {
	id, _, err := s.ParseTicket(ticket)
	return id, err
}

func errNoLease() error {
	return jobs.Errorf(jobs.CodeNotFound, "no such lease; use the Workmanager-Lease header from the response to POST /v1/work/KIND")
}

func errLeaseEnded(id jobs.ID, why string) error {
	return jobs.Errorf(jobs.CodeLeaseEnded, "the lease of job %s has ended: %s; stop working on it", id, why)
}

// errNoRow is the error for a valid ticket whose job has no row on this node.
func (s *Leases) errNoRow(id jobs.ID) error {
	if peer := s.Reading().Peer; peer != "" {
		return jobs.Errorf(jobs.CodeUnavailable, "job %s is not replicated to this node yet: try again, or use node %s", id, peer).Retry(time.Second)
	}
	return errLeaseEnded(id, "it was purged")
}
