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

// A ticket says that a worker was given one lease of one job: the job's ID, the number of
// the lease, and a signature of both. So a late output is known to come from somebody who
// had the job, and nobody can guess a ticket. A lease is durable: it outlives a restart.
// The nodes of a pair know each other's keys, so a ticket counts at either.

const (
	ticketSum      = 12 // bytes of the signature
	ticketKeyBytes = 32
	// maxTicketKeys are kept: those of both nodes, and of the disks that they had before.
	maxTicketKeys = 16
)

// loadTicketKeys reads the key that signs tickets, which the first boot has made, and the others.
func (s *Store) loadTicketKeys(ctx context.Context) error {
	var all []byte
	if err := s.w.conn.QueryRowContext(ctx, "SELECT v FROM meta WHERE k = 'ticket_key'").Scan(&all); err != nil {
		return err
	}
	keys := slices.Collect(slices.Chunk(all, ticketKeyBytes))
	s.ticketKeys.Store(&keys)
	return nil
}

// TicketKeys returns the keys whose tickets count here: its own, and then the newest first.
func (s *Store) TicketKeys() [][]byte { return *s.ticketKeys.Load() }

// TrustTicketKeys makes the tickets count here that count at the peer.
func (s *Store) TrustTicketKeys(ctx context.Context, theirs [][]byte) error {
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
	s.ticketKeys.Store(&keys) // also if the disk is full
	return s.write(ctx, 1, func(w *writer) error {
		return w.once.exec(replaceMetaSQL, "ticket_key", bytes.Join(s.TicketKeys(), nil))
	})
}

func (s *Store) ticket(id jobs.ID, attempt int) string {
	return signTicket(s.TicketKeys()[0], id, attempt)
}

func signTicket(key []byte, id jobs.ID, attempt int) string {
	b := binary.BigEndian.AppendUint32(id[:len(id):len(id)], uint32(attempt))
	h := hmac.New(sha256.New, key)
	h.Write(b)
	return base64.RawURLEncoding.EncodeToString(h.Sum(b)[:len(b)+ticketSum])
}

// ParseTicket returns the job and the number of the lease of a ticket.
func (s *Store) ParseTicket(ticket string) (jobs.ID, int, error) { return s.parseTicket(ticket) }

func (s *Store) parseTicket(ticket string) (jobs.ID, int, error) {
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

// TicketJob returns the job of a ticket.
func (s *Store) TicketJob(ticket string) (jobs.ID, error) {
	id, _, err := s.parseTicket(ticket)
	return id, err
}

func errNoLease() error {
	return jobs.Errorf(jobs.CodeNotFound, "no such lease; use the Workmanager-Lease header from the response to POST /v1/work/KIND")
}

// errLeaseEnded tells a worker that its job is not its own any more.
func errLeaseEnded(id jobs.ID, why string) error {
	return jobs.Errorf(jobs.CodeLeaseEnded, "the lease of job %s has ended: %s; stop working on it", id, why)
}

// errNoRow answers a ticket of a job that has no row here.
func (s *Store) errNoRow(id jobs.ID) error {
	if peer := s.Reading().Peer; peer != "" {
		return jobs.Errorf(jobs.CodeUnavailable, "job %s has not come to this node yet: try again, or call node %s", id, peer).Retry(time.Second)
	}
	return errLeaseEnded(id, "it was erased")
}
